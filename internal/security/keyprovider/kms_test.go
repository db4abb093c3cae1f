package keyprovider

import (
	"context"
	"errors"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	kmsv2 "k8s.io/kms/apis/v2"

	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/testutil/providertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestKMS(t *testing.T) {
	t.Parallel()
	plugin := providertest.StartKMS(t)
	p, wrapped := testContract(t, plugin, func() { plugin.Slow(time.Hour) }, func() { plugin.Slow(0) })

	previous := plugin.KeyID()
	plugin.Rotate()
	wantCurrent(t, p, wrapped, false)
	wantCurrent(t, p, wrap(t, p), true)
	check(t, unwrap(t, p, wrapped))
	plugin.Disable(previous, true)
	wantError(t, unwrap(t, p, wrapped), seal.ErrWrongKEK, previous, "enable")
	plugin.Disable(previous, false)
	check(t, unwrap(t, p, wrapped))

	plugin.Annotate(DependsOnAnnotation, "00000000000000ab,cd")
	if d, err := p.Dependencies(t.Context()); err != nil || !slices.Equal(d.Clusters, []uint64{0xab, 0xcd}) {
		t.Errorf("Dependencies returned %v, %v", d, err)
	}
	plugin.Annotate(DependsOnAnnotation, "ab,x")
	_, err := p.Dependencies(t.Context())
	wantError(t, err, seal.ErrUnavailable, DependsOnAnnotation)
}

// scriptedPlugin returns fixed responses. Its ciphertext is the plaintext, unless it has a fixed
// response to Encrypt.
type scriptedPlugin struct {
	kmsv2.UnimplementedKeyManagementServiceServer
	status    *kmsv2.StatusResponse
	encrypted *kmsv2.EncryptResponse
	decrypt   func(call int32, ciphertext []byte) ([]byte, error)
	calls     atomic.Int32
}

func (s *scriptedPlugin) Status(context.Context, *kmsv2.StatusRequest) (*kmsv2.StatusResponse, error) {
	return s.status, nil
}

func (s *scriptedPlugin) Encrypt(_ context.Context, r *kmsv2.EncryptRequest) (*kmsv2.EncryptResponse, error) {
	if s.encrypted != nil {
		return s.encrypted, nil
	}
	return &kmsv2.EncryptResponse{KeyId: s.status.KeyId, Ciphertext: r.Plaintext}, nil
}

func (s *scriptedPlugin) Decrypt(_ context.Context, r *kmsv2.DecryptRequest) (*kmsv2.DecryptResponse, error) {
	plaintext, err := s.decrypt(s.calls.Add(1), r.Ciphertext)
	return &kmsv2.DecryptResponse{Plaintext: plaintext}, err
}

func listenUnix(t *testing.T) net.Listener {
	t.Helper()
	l, err := net.Listen("unix", filepath.Join(testkit.SocketDir(t), "s"))
	check(t, err)
	t.Cleanup(func() { l.Close() })
	return l
}

func (s *scriptedPlugin) serve(t *testing.T) Provider {
	if s.status == nil {
		s.status = &kmsv2.StatusResponse{Version: "v2beta1", Healthz: "ok", KeyId: "k"}
	}
	l, server := listenUnix(t), grpc.NewServer()
	kmsv2.RegisterKeyManagementServiceServer(server, s)
	go func() { _ = server.Serve(l) }()
	t.Cleanup(server.Stop)
	return open(t, "kms:unix://"+l.Addr().String())
}

func TestKMSProtocol(t *testing.T) {
	t.Parallel()
	annotated := func(name string, size int) *kmsv2.EncryptResponse {
		return &kmsv2.EncryptResponse{KeyId: "k", Ciphertext: []byte{1}, Annotations: map[string][]byte{name: make([]byte, size)}}
	}
	for want, s := range map[string]*scriptedPlugin{
		"unsupported version":      {status: &kmsv2.StatusResponse{Version: "v1", Healthz: "ok", KeyId: "k"}},
		"unhealthy: ?[2J a":        {status: &kmsv2.StatusResponse{Version: "v2", Healthz: "\x1b[2J\na"}},
		"key ID of 0 bytes":        {status: &kmsv2.StatusResponse{Version: "v2", Healthz: "ok"}},
		"key ID of 1025 bytes":     {status: &kmsv2.StatusResponse{Version: "v2", Healthz: "ok", KeyId: strings.Repeat("k", 1025)}},
		"reports the current key":  {encrypted: &kmsv2.EncryptResponse{KeyId: "other", Ciphertext: []byte{1}}},
		"ciphertext of 0 bytes":    {encrypted: &kmsv2.EncryptResponse{KeyId: "k"}},
		"ciphertext of 1025 bytes": {encrypted: &kmsv2.EncryptResponse{KeyId: "k", Ciphertext: make([]byte, 1025)}},
		"fully qualified":          {encrypted: annotated("short", 1)},
		"holds at most":            {encrypted: annotated("a.example", seal.MaxProviderWrapped)},
		"ResourceExhausted":        {encrypted: annotated("a.example", maxKMSResponse)},
	} {
		wantError(t, wrapError(t, s.serve(t)), seal.ErrUnavailable, want)
	}

	s := &scriptedPlugin{status: &kmsv2.StatusResponse{Version: "v2", Healthz: "ok", KeyId: "holdfast-00000000000000ab-2-0123456789abcdef"}}
	if d, err := s.serve(t).Dependencies(t.Context()); err != nil || !slices.Equal(d.Clusters, []uint64{0xab}) {
		t.Errorf("Dependencies returned %v, %v", d, err)
	}
}

// An outage must never be reported as a wrong key, because that error ends a starting member.
func TestOutageIsNotAWrongKey(t *testing.T) {
	t.Parallel()
	// Call 1 decrypts the slot, call 2 is the probe, and call 3 decrypts the slot again.
	failing := func(err error, calls ...int32) func(int32, []byte) ([]byte, error) {
		return func(call int32, ciphertext []byte) ([]byte, error) {
			if slices.Contains(calls, call) {
				return make([]byte, keySize), err
			}
			return ciphertext, nil
		}
	}
	unknown := errors.New("the backend failed")
	for name, c := range map[string]struct {
		decrypt func(int32, []byte) ([]byte, error)
		want    error
	}{
		"backend down":      {failing(unknown, 1, 2, 3), seal.ErrUnavailable},
		"backend recovered": {failing(unknown, 1), nil},
		"throttled":         {failing(status.Error(codes.ResourceExhausted, "later"), 1, 3), seal.ErrUnavailable},
		"always garbage":    {failing(nil, 1, 2, 3), seal.ErrUnavailable},
		"refuses the slot":  {failing(unknown, 1, 3), seal.ErrWrongKEK},
		"garbage for slot":  {failing(nil, 1, 3), seal.ErrWrongKEK},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := (&scriptedPlugin{decrypt: c.decrypt}).serve(t)
			if err := unwrap(t, p, wrap(t, p)); c.want == nil {
				check(t, err)
			} else {
				wantError(t, err, c.want)
			}
		})
	}
}

//go:build kubernetes

package k8s

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"k8s.io/apiserver/pkg/storage/value"
	"k8s.io/apiserver/pkg/storage/value/encrypt/envelope/kmsv2"
	kmsservice "k8s.io/kms/pkg/service"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// apiServer uses a KMS v2 plugin like a kube-apiserver: it polls Status, makes a new seed when the key changes, and encrypts and decrypts
// with it.
type apiServer struct {
	t       *testing.T
	service kmsservice.Service
	state   atomic.Pointer[kmsv2.State]
	value.Transformer
}

func newAPIServer(t *testing.T, endpoint, name string) *apiServer {
	t.Helper()
	service, err := kmsv2.NewGRPCService(t.Context(), endpoint, name, 3*time.Second)
	if err != nil {
		t.Fatal(err)
	}
	a := &apiServer{t: t, service: service}
	a.Transformer = kmsv2.NewEnvelopeTransformer(service, name, func() (kmsv2.State, error) {
		s := a.state.Load()
		if s == nil {
			return kmsv2.State{}, errors.New("no key yet")
		}
		return *s, s.ValidateEncryptCapability()
	}, "test")
	return a
}

// poll is the probe that runs every minute.
func (a *apiServer) poll() error {
	status, err := a.service.Status(a.t.Context())
	if err != nil {
		return err
	}
	if status.Healthz != "ok" || status.Version != "v2" {
		return fmt.Errorf("status %+v", status)
	}
	if code, err := kmsv2.ValidateKeyID(status.KeyID); err != nil {
		return fmt.Errorf("key id %s: %w", code, err)
	}
	state := kmsv2.State{UID: "uid", ExpirationTimestamp: time.Now().Add(3 * time.Minute)}
	if have := a.state.Load(); have != nil && have.EncryptedObjectKeyID == status.KeyID {
		state = *have
		state.ExpirationTimestamp = time.Now().Add(3 * time.Minute)
		a.state.Store(&state)
		return nil
	}
	transformer, object, cacheKey, err := kmsv2.GenerateTransformer(a.t.Context(), "uid", a.service, true)
	if err != nil {
		return err
	}
	if object.KeyID != status.KeyID {
		return fmt.Errorf("encrypted with %s, the status says %s", object.KeyID, status.KeyID)
	}
	if len(object.EncryptedDEKSource) > 1024 {
		return fmt.Errorf("%d bytes of ciphertext", len(object.EncryptedDEKSource))
	}
	state.Transformer, state.EncryptedObjectKeyID, state.EncryptedObjectEncryptedDEKSource = transformer, object.KeyID, object.EncryptedDEKSource
	state.EncryptedObjectAnnotations, state.EncryptedObjectEncryptedDEKSourceType, state.CacheKey = object.Annotations, object.EncryptedDEKSourceType, cacheKey
	a.state.Store(&state)
	return nil
}

func (a *apiServer) mustPoll() {
	a.t.Helper()
	if err := a.poll(); err != nil {
		a.t.Fatal(err)
	}
}

func (a *apiServer) write(key, plain string) []byte {
	a.t.Helper()
	stored, err := a.TransformToStorage(a.t.Context(), []byte(plain), value.DefaultContext(key))
	if err != nil {
		a.t.Fatal(err)
	}
	if bytes.Contains(stored, []byte(plain)) {
		a.t.Fatalf("the stored value %q contains the plaintext", stored)
	}
	return stored
}

func (a *apiServer) reads(key string, stored []byte, want string, wantStale bool) {
	a.t.Helper()
	plain, stale, err := a.TransformFromStorage(a.t.Context(), stored, value.DefaultContext(key))
	if err != nil || string(plain) != want || stale != wantStale {
		a.t.Errorf("%q stale %v, %v; want %q stale %v", plain, stale, err, want, wantStale)
	}
}

// startPlugin starts the plugin with the identity that `kms enroll` has written.
func startPlugin(h *clustertest.Host, endpoint string) *testkit.Process {
	p := h.Spawn("kms", "--listen", endpoint, "--identity", "identity")
	p.AwaitLog("using the current key")
	return p
}

// TestKMSPluginServesKubernetesClient covers rotation, restarts and refusals, on three members.
func TestKMSPluginServesKubernetesClient(t *testing.T) {
	t.Parallel()
	c := clustertest.Start(t, clustertest.Server, 3)
	one, socket := c.Members[0], c.Path("kms.sock")
	endpoint := "unix://" + socket
	c.Must("kms", "enroll", "control-plane-1", "--out", "identity")
	plugin := startPlugin(one, endpoint)
	if info, err := os.Stat(socket); err != nil || info.Mode() != fs.ModeSocket|0o600 {
		t.Errorf("got %v, %v; want a socket with mode 0600", info, err)
	}
	one.Refused([]string{"kms", "--listen", endpoint, "--identity", "identity"}, "another process is already listening on the socket")
	a := newAPIServer(t, endpoint, "first")
	a.mustPoll()
	first := a.state.Load().EncryptedObjectKeyID
	old := a.write("/registry/secrets/a/1", "the first secret")
	a.reads("/registry/secrets/a/1", old, "the first secret", false)
	if _, _, err := a.TransformFromStorage(t.Context(), old, value.DefaultContext("/registry/secrets/a/2")); err == nil {
		t.Error("a value moved to another key is read")
	}

	// Rotation: the id flips, old values are stale and readable.
	c.Must("rotate", "kms")
	a.mustPoll()
	second := a.state.Load().EncryptedObjectKeyID
	if second == first {
		t.Errorf("after rotation the key id is still %s", first)
	}
	a.reads("/registry/secrets/a/1", old, "the first secret", true)
	newer := a.write("/registry/secrets/a/2", "the second secret")

	// Another API server, which has no seed in memory, after the plugin and the founder were killed.
	plugin.Kill() // leaves its socket file, which nobody listens on
	one.Kill()
	startPlugin(one, endpoint)
	b := newAPIServer(t, endpoint, "second")
	testkit.Eventually(t, "the two remaining members serve the plugin", b.poll)
	b.reads("/registry/secrets/a/1", old, "the first secret", true)
	b.reads("/registry/secrets/a/2", newer, "the second secret", false)
	if got := b.state.Load().EncryptedObjectKeyID; got != second {
		t.Errorf("the key id %s changed without a rotation: %s", second, got)
	}
	c.Start()

	mangled(t, c, b)
	wrongRoles(t, c)
	revoked(t, c, a)
}

// mangled sends invalid ciphertexts to the plugin itself.
func mangled(t *testing.T, c *clustertest.Cluster, a *apiServer) {
	t.Helper()
	ctx := t.Context()
	sealed, err := a.service.Encrypt(ctx, "uid", []byte("a seed of 32 bytes, more or less"))
	if err != nil {
		t.Fatal(err)
	}
	plain, err := a.service.Decrypt(ctx, "another uid", &kmsservice.DecryptRequest{Ciphertext: sealed.Ciphertext, KeyID: sealed.KeyID})
	if err != nil || string(plain) != "a seed of 32 bytes, more or less" {
		t.Fatalf("decrypted to %q, %v; want the seed", plain, err)
	}
	refuse := func(what string, r *kmsservice.DecryptRequest) {
		t.Helper()
		if plain, err := a.service.Decrypt(ctx, "uid", r); err == nil {
			t.Errorf("%s: decrypted to %q, want an error", what, plain)
		}
	}
	flipped := bytes.Clone(sealed.Ciphertext)
	flipped[len(flipped)-1] ^= 1
	refuse("a flipped bit", &kmsservice.DecryptRequest{Ciphertext: flipped, KeyID: sealed.KeyID})
	refuse("cut", &kmsservice.DecryptRequest{Ciphertext: sealed.Ciphertext[:40], KeyID: sealed.KeyID})
	refuse("an unknown key", &kmsservice.DecryptRequest{Ciphertext: sealed.Ciphertext, KeyID: "holdfast-0-9-0"})
	refuse("a path for a key", &kmsservice.DecryptRequest{Ciphertext: sealed.Ciphertext, KeyID: "../encryption/x"})
	refuse("no key", &kmsservice.DecryptRequest{Ciphertext: sealed.Ciphertext})
	c.Must("rotate", "kms")
	status, err := a.service.Status(ctx)
	if err != nil {
		t.Fatal(err)
	}
	refuse("another key of the cluster", &kmsservice.DecryptRequest{Ciphertext: sealed.Ciphertext, KeyID: status.KeyID})
	if _, err := a.service.Encrypt(ctx, "uid", make([]byte, 976)); err == nil {
		t.Error("a ciphertext of more than 1 kB was made")
	}
	if long, err := a.service.Encrypt(ctx, "uid", make([]byte, 975)); err != nil || len(long.Ciphertext) > 1024 {
		t.Errorf("975 bytes: %v", err)
	}
}

// wrongRoles: a client of the store may not use keys, and a client with the role kms may do nothing else.
func wrongRoles(t *testing.T, c *clustertest.Cluster) {
	t.Helper()
	c.Must("cert", "issue", "client", "--name", "alice", "--out", "alice")
	endpoints := strings.ReplaceAll(strings.TrimSpace(readFile(t, c.Path("identity", "endpoints"))), "\n", ",")
	asAlice := []string{"--endpoints", endpoints, "--cacert", "identity/ca.pem", "--cert", "alice/cert.pem", "--key", "alice/key.pem"}
	asPlugin := []string{"--endpoints", endpoints, "--cacert", "identity/ca.pem", "--cert", "identity/identity.pem", "--key", "identity/identity.pem"}
	for _, args := range [][]string{
		append([]string{"kms", "status"}, asAlice...), append([]string{"rotate", "kms"}, asAlice...), append([]string{"kms", "enroll", "mallory", "--out", "mallory"}, asAlice...),
		append([]string{"rotate", "kms"}, asPlugin...), append([]string{"kms", "enroll", "mallory", "--out", "mallory"}, asPlugin...),
		append([]string{"seal", "encryption", "status"}, asPlugin...), append([]string{"debug", "raw-get", "--stored", "/registry/x"}, asPlugin...),
		append([]string{"token", "create"}, asPlugin...), append([]string{"ca", "list"}, asAdminFlags(asPlugin)...),
		append([]string{"ctl", "get", "/registry/x"}, asPlugin...), append([]string{"ctl", "put", "/registry/x", "y"}, asPlugin...), append([]string{"ctl", "member", "list"}, asPlugin...),
	} {
		c.Admin.Refused(args, "permission denied")
	}
	c.Must(append([]string{"kms", "status"}, asPlugin...)...)
	endpoint := "unix:///@holdfast-test-" + filepath.Base(c.Dir)
	plugin := c.Admin.Spawn(append([]string{"kms", "--listen", endpoint}, asAlice...)...)
	defer plugin.Stop()
	plugin.AwaitLog("the cluster is not responding yet")
	a := newAPIServer(t, endpoint, "unauthorized")
	if err := a.poll(); err == nil || !strings.Contains(err.Error(), "permission denied") {
		t.Errorf("a plugin with a client's certificate: got %v, want permission denied", err)
	}
}

func asAdminFlags(flags []string) []string {
	out := append([]string(nil), flags...)
	for i := range out {
		switch out[i] {
		case "--cert":
			out[i] = "--client-cert"
		case "--key":
			out[i] = "--client-key"
		}
	}
	return out
}

// revoked: after its certificate was revoked, the plugin returns that reason at once.
func revoked(t *testing.T, c *clustertest.Cluster, a *apiServer) {
	t.Helper()
	if _, err := a.service.Status(t.Context()); err != nil {
		t.Fatal(err)
	}
	c.Must("cert", "revoke", "kms", "--name", "control-plane-1", "--reason", "keyCompromise")
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	_, err := a.service.Status(ctx)
	if err == nil {
		t.Fatal("a revoked certificate still works")
	}
	t.Logf("after the revocation: %v", err)
	if _, err := a.service.Encrypt(ctx, "uid", []byte("x")); err == nil {
		t.Error("a revoked certificate still encrypts")
	}
}

func readFile(t testing.TB, name string) string {
	t.Helper()
	data, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}

func TestKMSStatusReportsUnreachableCluster(t *testing.T) {
	t.Parallel()
	c := clustertest.Start(t, clustertest.Server, 1)
	one := c.Members[0]
	c.Must("kms", "enroll", "cp", "--out", "identity")
	endpoint := "unix://" + c.Path("kms.sock")
	startPlugin(one, endpoint)
	a := newAPIServer(t, endpoint, "alone")
	a.mustPoll()
	one.Kill()
	if err := a.poll(); err == nil || !strings.Contains(err.Error(), "no member of the cluster answers") {
		t.Errorf("got %v, want an error that says that no member answers", err)
	}
	c.Start()
	testkit.Eventually(t, "the restarted member serves the plugin", a.poll)
	var status struct {
		Encryption json.RawMessage `json:"encryption"`
	}
	if err := json.Unmarshal([]byte(c.Must("status", "-o", "json")), &status); err != nil || status.Encryption != nil {
		t.Errorf("got the encryption status %s, %v; want none", status.Encryption, err)
	}
}

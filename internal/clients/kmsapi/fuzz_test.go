package kmsapi

import (
	"bytes"
	"context"
	"crypto/rand"
	"log/slog"
	"testing"

	"google.golang.org/protobuf/proto"
	kms "k8s.io/kms/apis/v2"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/pki/kmskeys"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
	"holdfast.dev/holdfast/internal/testutil/fuzztest/onemember"
)

func FuzzSocket(f *testing.F) {
	for _, s := range []string{"unix:///run/kms.sock", "unix:///@name", "unix://@name", "unix://", "unix:///@", "http://x"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, text string) {
		fuzztest.Limit(t, len(text))
		address, err := ParseSocket(text)
		if err == nil && (len(address) < 2 || address[0] != '/' && address[0] != '@') {
			t.Errorf("%q is the socket %q", text, address)
		}
	})
}

type plainSecrets struct{}

func (plainSecrets) Seal(_, _ string, secret []byte) ([]byte, error) { return secret, nil }
func (plainSecrets) Open(_, _ string, sealed []byte) ([]byte, error) { return sealed, nil }

func fuzzKeys(t testing.TB) *kmskeys.Keys {
	return kmskeys.New(kmskeys.Options{
		Core: onemember.Start(t), Secrets: plainSecrets{}, System: policy.NewSystem("kms"), Cluster: onemember.Cluster, Now: onemember.Now, Rand: rand.Reader,
		Log: slog.New(slog.DiscardHandler),
		Certify: func(context.Context, policy.Principal, pkitypes.EnrolRequest) (pkitypes.EnrolResponse, error) {
			return pkitypes.EnrolResponse{}, nil
		},
	})
}

// direct is a backend without a forwarder in between.
type direct struct {
	s   *kmskeys.Keys
	who policy.Principal
}

func (d direct) Status(ctx context.Context) (pkitypes.KeyStatus, error) {
	return d.s.Status(ctx, d.who)
}
func (d direct) Encrypt(ctx context.Context, plain []byte) (pkitypes.Sealed, error) {
	return d.s.Encrypt(ctx, d.who, plain)
}
func (d direct) Decrypt(ctx context.Context, sealed pkitypes.Sealed) ([]byte, error) {
	return d.s.Decrypt(ctx, d.who, sealed)
}

// FuzzPlugin: requests of a kube-apiserver as they come over the socket. What is encrypted is decrypted to the same; nothing else is.
func FuzzPlugin(f *testing.F) {
	who := policy.NewSystem("kms")
	p := &plugin{backend: direct{fuzzKeys(f), who}, log: slog.New(slog.DiscardHandler)}
	for _, m := range []proto.Message{&kms.EncryptRequest{Plaintext: []byte("seed"), Uid: "u"}, &kms.DecryptRequest{Ciphertext: []byte("x"), KeyId: "id", Annotations: map[string][]byte{"a": nil}}} {
		b, err := proto.Marshal(m)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b)
	}
	f.Fuzz(func(t *testing.T, wire []byte) {
		fuzztest.Bounded(t, len(wire), func() {
			ctx := t.Context()
			var e kms.EncryptRequest
			if proto.Unmarshal(wire, &e) == nil {
				sealed, err := p.Encrypt(ctx, &e)
				if err == nil {
					d, err := p.Decrypt(ctx, &kms.DecryptRequest{Ciphertext: sealed.Ciphertext, KeyId: sealed.KeyId, Annotations: sealed.Annotations, Uid: e.Uid})
					if err != nil || !bytes.Equal(d.Plaintext, e.Plaintext) || len(sealed.Ciphertext) > 1024 {
						t.Fatalf("%x came back as %v (%v)", e.Plaintext, d, err)
					}
				} else if len(e.Plaintext) <= 1024-1-32-16 {
					t.Fatalf("%d bytes are refused: %v", len(e.Plaintext), err)
				}
			}
			var d kms.DecryptRequest
			if proto.Unmarshal(wire, &d) == nil {
				if out, err := p.Decrypt(ctx, &d); err == nil {
					t.Fatalf("%x opens as %x", wire, out.Plaintext)
				}
			}
		})
	})
}

package kmsapi

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	kms "k8s.io/kms/apis/v2"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestSocket(t *testing.T) {
	for endpoint, want := range map[string]string{
		"unix:///run/x.sock": "/run/x.sock", "unix:///@name": "@name", "unix://@name": "@name",
		"unix://": "", "unix:///": "", "unix:///@": "", "unix://relative": "", "/run/x": "", "tcp://a:1": "", "": "",
	} {
		if got, err := ParseSocket(endpoint); got != want || (err == nil) != (want != "") {
			t.Errorf("%q: %q, %v", endpoint, got, err)
		}
	}
	path := filepath.Join(testkit.SocketDir(t), "kms.sock")
	if err := os.WriteFile(path, []byte("not a socket"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := Listen(t.Context(), path); err == nil {
		t.Error("a file was replaced")
	}
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	l, err := Listen(t.Context(), path)
	if err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(path); err != nil || info.Mode() != fs.ModeSocket|0o600 {
		t.Errorf("%v %v", info.Mode(), err)
	}
	if _, err := Listen(t.Context(), path); !errors.Is(err, ErrSocketInUse) {
		t.Errorf("a live socket: %v", err)
	}
	if conn, err := net.Dial("unix", path); err != nil {
		t.Errorf("the first does not live any more: %v", err)
	} else {
		conn.Close()
	}
	if err := l.Close(); err != nil {
		t.Error(err)
	}
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the socket file is left: %v", err)
	}
	// A crash leaves the file.
	stale, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	stale.(*net.UnixListener).SetUnlinkOnClose(false)
	stale.Close()
	if l, err = Listen(t.Context(), path); err != nil {
		t.Fatalf("after a crash: %v", err)
	}
	l.Close()
}

// TestSocketDirectory: Listen creates a missing directory, and leaves an existing directory as it is.
func TestSocketDirectory(t *testing.T) {
	t.Parallel()
	dir := testkit.SocketDir(t)
	if err := errors.Join(os.WriteFile(filepath.Join(dir, "file"), nil, 0o600), os.Mkdir(filepath.Join(dir, "own"), 0o700)); err != nil {
		t.Fatal(err)
	}
	if _, err := Listen(t.Context(), filepath.Join(dir, "file", "s")); !errors.Is(err, syscall.ENOTDIR) {
		t.Errorf("a socket below a file: %v", err)
	}
	for name, forbidden := range map[string]fs.FileMode{"own": 0o077, "run/kms": 0o022} {
		path := filepath.Join(dir, name, "s")
		l, err := Listen(t.Context(), path)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { l.Close() })
		if info, err := os.Stat(filepath.Dir(path)); err != nil || info.Mode()&forbidden != 0 {
			t.Errorf("the directory %s: %v, %v", name, info, err)
		}
		if info, err := os.Stat(path); err != nil || info.Mode() != fs.ModeSocket|0o600 {
			t.Errorf("the socket in %s: %v, %v", name, info, err)
		}
	}
}

type backend struct{ err error }

func (b backend) Status(context.Context) (pkitypes.KeyStatus, error) {
	return pkitypes.KeyStatus{KeyID: "id"}, b.err
}
func (b backend) Encrypt(context.Context, []byte) (pkitypes.Sealed, error) {
	return pkitypes.Sealed{KeyID: "id"}, b.err
}
func (b backend) Decrypt(context.Context, pkitypes.Sealed) (plain []byte, _ error) {
	return nil, b.err
}

func TestPluginErrors(t *testing.T) {
	for _, k := range fault.Kinds() {
		p := &plugin{backend: backend{fault.New(k, "why").WithHint("what to do")}, log: slog.New(slog.DiscardHandler)}
		for _, call := range []func() error{
			func() error { _, err := p.Status(t.Context(), &kms.StatusRequest{}); return err },
			func() error { _, err := p.Encrypt(t.Context(), &kms.EncryptRequest{}); return err },
			func() error { _, err := p.Decrypt(t.Context(), &kms.DecryptRequest{}); return err },
		} {
			s := status.Convert(call())
			if s.Code() == codes.OK || s.Code() == codes.Unknown || s.Message() != "why (what to do)" {
				t.Errorf("%v: %v %q", k, s.Code(), s.Message())
			}
		}
	}
	p := &plugin{backend: backend{}, log: slog.New(slog.DiscardHandler)}
	if _, err := p.Decrypt(t.Context(), &kms.DecryptRequest{Annotations: map[string][]byte{"a.b": nil}}); status.Code(err) != codes.InvalidArgument {
		t.Errorf("annotations: %v", err)
	}
	if s, err := p.Status(t.Context(), &kms.StatusRequest{}); err != nil || s.Version != "v2" || s.Healthz != "ok" || s.KeyId != "id" {
		t.Errorf("%+v %v", s, err)
	}
}

// dependent is a backend whose member depends on other clusters.
type dependent struct{ backend }

func (dependent) Encrypt(context.Context, []byte) (pkitypes.Sealed, error) {
	return pkitypes.Sealed{KeyID: "id", DependsOn: []string{"0a", "0b"}}, nil
}

func TestDependsOnAnnotation(t *testing.T) {
	t.Parallel()
	p := &plugin{backend: backend{}, log: slog.New(slog.DiscardHandler)}
	if sealed, err := p.Encrypt(t.Context(), &kms.EncryptRequest{}); err != nil || len(sealed.Annotations) > 0 {
		t.Errorf("without dependencies: %v, %v", sealed, err)
	}
	p.backend = dependent{}
	if sealed, err := p.Encrypt(t.Context(), &kms.EncryptRequest{Uid: "of-kube-apiserver"}); err != nil || len(sealed.Annotations) > 0 {
		t.Errorf("for kube-apiserver: %v, %v", sealed, err)
	}
	sealed, err := p.Encrypt(t.Context(), &kms.EncryptRequest{Uid: "holdfast-seal-1"})
	if err != nil || len(sealed.Annotations) != 1 || string(sealed.Annotations["depends-on.kms.holdfast.dev"]) != "0a,0b" {
		t.Fatalf("%v, %v", sealed, err)
	}
	if _, err := p.Decrypt(t.Context(), &kms.DecryptRequest{Annotations: sealed.Annotations}); err != nil {
		t.Error(err)
	}
}

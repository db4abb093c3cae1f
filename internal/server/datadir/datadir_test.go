package datadir

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/layout"
)

// TestProtects: what the status says of a key is about the key that is there.
func TestProtects(t *testing.T) {
	t.Parallel()
	for provider, want := range map[string]string{
		"env": "service manager", "credential": "service manager", "passphrase-file": "passphrase file",
		"recovery-file": "recovery code", "file": "same device",
	} {
		if got := (Key{provider: provider, at: "/keys/k"}).protects(); !strings.Contains(got, want) {
			t.Errorf("%s: %q does not say %q", provider, got, want)
		}
	}
}

// noAccess is a file system on which the user may not open one file, or make directories.
type noAccess struct {
	vfs.FS
	name string
}

func (f noAccess) Lock(name string) (io.Closer, error) {
	if filepath.Base(name) == f.name {
		return nil, &fs.PathError{Op: "open", Path: name, Err: fs.ErrPermission}
	}
	return f.FS.Lock(name)
}

func (f noAccess) MkdirAll(name string, mode fs.FileMode) error {
	if filepath.Base(name) == f.name {
		return &fs.PathError{Op: "mkdir", Path: name, Err: fs.ErrPermission}
	}
	return f.FS.MkdirAll(name, mode)
}

// TestNoAccess: a directory that root made for a service user is not taken for one in use.
func TestNoAccess(t *testing.T) {
	t.Parallel()
	for _, name := range []string{layout.Lock, "one"} {
		c := config.Etcd()
		c.DataDir = "/var/lib/one"
		_, err := Open(c, Env{FS: noAccess{vfs.NewMem(), name}, Log: slog.New(slog.DiscardHandler)})
		if !errors.Is(err, fs.ErrPermission) || errors.Is(err, ErrLocked) || !strings.Contains(hintOf(err), "chown") {
			t.Errorf("%s: %v, hint %q", name, err, hintOf(err))
		}
	}
}

// TestReadOnly: systemd shows a service that is not allowed to write somewhere a read-only file system.
func TestReadOnly(t *testing.T) {
	t.Parallel()
	err := adviseAccess(fmt.Errorf("data directory: %w", &fs.PathError{Op: "mkdir", Path: "/srv/one", Err: syscall.EROFS}), "/srv/one")
	if !errors.Is(err, syscall.EROFS) || !strings.Contains(hintOf(err), "ReadWritePaths=/srv/one") {
		t.Errorf("%v, hint %q", err, hintOf(err))
	}
}

// TestDurable: a data directory that was made is there after a power cut, whatever its parent's file system still had
// to write; a member that found it gone would start afresh.
func TestDurable(t *testing.T) {
	t.Parallel()
	mem := vfs.NewCrashableMem()
	c := config.Etcd()
	c.DataDir, c.Seal.KEK = "/var/lib/one", "file:"+filepath.Join(t.TempDir(), "kek")
	d, err := Open(c, Env{FS: mem, Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	// The keys of a join, say: who asks again with others after a power cut finds the token used up.
	if err := d.Store("joining", []byte("keys")); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"KEYRING", layout.Sealed + "/joining"} {
		if _, err := mem.CrashClone(vfs.CrashCloneCfg{}).Stat("/var/lib/one/" + name); err != nil {
			t.Errorf("after a power cut: %v", err)
		}
	}
	if err := d.Close(); err != nil {
		t.Error(err)
	}
}

func TestOnlyDeclaredFilesAreStored(t *testing.T) {
	t.Parallel()
	if err := new(Dir).Store("undeclared", nil); err == nil || !strings.Contains(err.Error(), "package layout") {
		t.Errorf("got %v, want an error that names package layout", err)
	}
}

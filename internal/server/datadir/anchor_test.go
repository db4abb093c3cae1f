package datadir

import (
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/layout"
)

func TestDirectoryThatTakesThePathIsNotTouched(t *testing.T) {
	t.Parallel()
	c := config.Etcd()
	c.DataDir = filepath.Join(t.TempDir(), "data")
	d, err := Open(c, Env{FS: vfs.Default, Log: slog.New(slog.DiscardHandler)})
	check(t, err)
	defer d.Close()
	check(t, errors.Join(d.CheckInPlace(), os.Rename(c.DataDir, c.DataDir+".hidden")))
	paths := []string{d.Path(layout.Lock), d.Path(layout.Keyring), d.Path(layout.Sealed, layout.Member)}
	for _, path := range paths {
		makeFile(t, path)
	}
	_, keyring := d.AddRecovery()
	_, _, load := d.Load(layout.Next)
	_, aside := d.SetAside(time.Time{})
	for name, err := range map[string]error{
		"keyring": keyring, "load": load, "set aside": aside, "store": d.Store(layout.Member, nil), "check": d.CheckInPlace(),
		"log": d.StoreOptions().FS.Remove(paths[2]), "engine": d.engineOptions(nil, "", nil, nil).FS.RemoveAll(paths[2]),
	} {
		if !errors.Is(err, ErrReplaced) {
			t.Errorf("%s: got %v, want ErrReplaced", name, err)
		}
	}
	for _, path := range paths {
		if data, err := os.ReadFile(path); string(data) != "x" {
			t.Errorf("%s was changed (%v)", path, err)
		}
	}
}

func TestOnlyAHeldLockMeansAnotherProcess(t *testing.T) {
	t.Parallel()
	for _, errno := range []error{syscall.EROFS, syscall.ENOSPC, syscall.EMFILE} {
		if err := lockError(&fs.PathError{Op: "open", Path: "/d/LOCK", Err: errno}, "/d"); errors.Is(err, ErrLocked) || !errors.Is(err, errno) {
			t.Errorf("got %v, want %v", err, errno)
		}
	}
	if err := lockError(syscall.EAGAIN, "/d"); !errors.Is(err, ErrLocked) {
		t.Errorf("got %v, want ErrLocked", err)
	}
}

func TestBrokenLinkAsksForTheVolume(t *testing.T) {
	t.Parallel()
	c := config.Etcd()
	c.DataDir = filepath.Join(t.TempDir(), "data")
	check(t, os.Symlink("volume/data", c.DataDir))
	if _, err := opened(t, c, Env{}); !strings.Contains(hintOf(err), "mount the volume") {
		t.Errorf("got %v with hint %q, want advice to mount the volume", err, hintOf(err))
	}
}

func TestUnreadableDataFileAsksForChown(t *testing.T) {
	t.Parallel()
	for path, want := range map[string]bool{"/d/CURRENT": true, "/tls/key.pem": false} {
		hint := hintOf((&Dir{dir: "/d"}).AdviseAccess(&fs.PathError{Op: "open", Path: path, Err: syscall.EACCES}))
		if strings.Contains(hint, "chown") != want {
			t.Errorf("%s: hint %q, want chown=%t", path, hint, want)
		}
	}
}

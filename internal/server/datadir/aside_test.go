package datadir

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/base/userfile"
)

func TestSetAside(t *testing.T) {
	t.Parallel()
	now := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	for extra, want := range map[string]string{"pki/member": "data.replaced-20260102T030405Z", insideName: "data/replaced-20260102T030405Z"} {
		parent := t.TempDir()
		dir := filepath.Join(parent, "data")
		for _, suffix := range []string{"", "-2"} { // twice in one second
			for _, name := range []string{layout.Keyring, "CURRENT", extra} {
				path := filepath.Join(dir, name)
				if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(suffix), 0o600)); err != nil {
					t.Fatal(err)
				}
			}
			aside, err := SetAside(dir, now)
			if err != nil || aside != filepath.Join(userfile.WithoutLinks(parent), want+suffix) || !IsSetAside(aside) || IsSetAside(dir) {
				t.Fatalf("got %q, %v; want %s", aside, err, want+suffix)
			}
			for path, there := range map[string]bool{
				aside + "/CURRENT": true, aside + "/" + layout.Keyring: true, dir + "/" + layout.Keyring: true,
				dir + "/CURRENT": false, dir + "/" + extra: extra == insideName,
			} {
				if data, err := os.ReadFile(path); (err == nil) != there || there && string(data) != suffix {
					t.Errorf("%s: %q, %v", path, data, err)
				}
			}
		}
	}
}

// TestSetAsideAfterCrash opens a directory in which the move has stopped after each of its steps.
func TestSetAsideAfterCrash(t *testing.T) {
	t.Parallel()
	parts := []string{"CURRENT", "log", layout.Sealed, "state-1"}
	for moved := range len(parts) + 1 {
		c := config.Etcd()
		c.DataDir = filepath.Join(t.TempDir(), "data")
		env := Env{FS: vfs.Default, Log: slog.New(slog.DiscardHandler)}
		d, err := Open(c, env)
		if err != nil {
			t.Fatal(err)
		}
		err = errors.Join(d.Reserve(), d.Close(), os.Mkdir(d.Path(layout.Moving), 0o700))
		for i, name := range parts {
			if err = errors.Join(err, os.MkdirAll(d.Path(name), 0o700)); i < moved {
				err = errors.Join(err, os.Rename(d.Path(name), d.Path(layout.Moving, name)))
			}
		}
		if err != nil {
			t.Fatal(err)
		}
		if d, err = Open(c, env); err != nil {
			t.Fatal(err)
		}
		aside, _ := filepath.Glob(c.DataDir + "." + layout.Aside + "*/*")
		if !d.Fresh() || len(aside) != len(parts)+1 || !errors.Is(d.RefuseReserved(""), errReserved) {
			t.Errorf("after %d steps: fresh %t, set aside %v", moved, d.Fresh(), aside)
		}
		if err := errors.Join(d.Release(), d.RefuseReserved(""), d.Close()); err != nil {
			t.Error(err)
		}
	}
}

package datadir

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/layout"
)

// TestHalfFilled: from the first file on, a directory that is being filled is refused to members, and the next attempt begins anew. A member's
// own files are never taken for those of an attempt.
func TestHalfFilled(t *testing.T) {
	t.Parallel()
	for _, marker := range []string{layout.Filling, filepath.Join(layout.Sealed, layout.LegacyFilling)} {
		env := Env{FS: vfs.Default, Log: slog.New(slog.DiscardHandler)}
		c := config.Etcd()
		c.DataDir = filepath.Join(t.TempDir(), "data")
		open := func(fill bool) (*Dir, error) {
			c.Bootstrap.Restore = fill
			return Open(c, env)
		}
		there := func(name string) bool {
			_, err := os.Stat(filepath.Join(c.DataDir, name))
			return err == nil
		}
		d, err := open(true)
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(os.Remove(d.Path(layout.Filling)), os.WriteFile(d.Path(marker), nil, 0o600), os.WriteFile(d.Path("CURRENT"), nil, 0o600),
			os.Mkdir(d.Path("log"), 0o700), os.Mkdir(d.Path("state-1"), 0o700), d.Close()); err != nil {
			t.Fatal(err)
		}
		if _, err := open(false); !errors.Is(err, ErrHalfFilled) {
			t.Errorf("%s: a member may start: %v", marker, err)
		}
		if d, err = open(true); err != nil {
			t.Fatal(err)
		}
		if !d.Fresh() || there("CURRENT") || there("log") || there("state-1") || !there(layout.Filling) {
			t.Errorf("%s: the next attempt does not begin anew", marker)
		}
		if err := errors.Join(d.Filled(), os.WriteFile(d.Path("CURRENT"), nil, 0o600), d.Close()); err != nil {
			t.Fatal(err)
		}
		for _, fill := range []bool{false, true} { // now there is a member
			if d, err = open(fill); err != nil {
				t.Fatal(err)
			}
			if d.Fresh() || !there("CURRENT") || there(layout.Filling) {
				t.Errorf("%s: the member's files count as half filled", marker)
			}
			if err := d.Close(); err != nil {
				t.Fatal(err)
			}
		}
	}
}

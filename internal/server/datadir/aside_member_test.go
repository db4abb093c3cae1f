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
)

// TestSetAsideMember: the member moves, and the agent's sealed files stay. The same holds if a crash
// came after the first files had moved.
func TestSetAsideMember(t *testing.T) {
	t.Parallel()
	must := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	for _, crash := range []bool{false, true} {
		c, env := config.ConsulAgent(), Env{FS: vfs.Default, Log: slog.New(slog.DiscardHandler)}
		c.DataDir = filepath.Join(t.TempDir(), "data")
		d, err := Open(c, env)
		must(err)
		must(d.Store(layout.Member, []byte("m")), d.Store("node-id", []byte("n")), os.Mkdir(d.Path("raft"), 0o700),
			os.Mkdir(d.Path("log"), 0o700), os.WriteFile(d.Path("CURRENT"), nil, 0o600))
		if crash {
			must(d.copySealed(d.Path(layout.Moving, layout.Sealed)), os.Rename(d.Path("CURRENT"), d.Path(layout.Moving, "CURRENT")), d.Close())
			d, err = Open(c, env)
			must(err)
		} else {
			must(d.SetAsideMember(time.Now()))
		}
		must(d.SetAsideMember(time.Now())) // without a member it does nothing
		_, member, err := d.Load(layout.Member)
		id, _, err2 := d.Load("node-id")
		must(err, err2, d.Close())
		if member || string(id) != "n" || !d.Fresh() {
			t.Errorf("crash %t: member %t, node-id %q, fresh %t", crash, member, id, d.Fresh())
		}
		for _, name := range []string{"", "CURRENT", "log", layout.Keyring, "pki/member", "pki/node-id"} {
			if found, _ := filepath.Glob(d.Path(layout.Aside+"*", name)); len(found) != 1 {
				t.Errorf("crash %t: copies of %q: %v", crash, name, found)
			}
		}
	}
}

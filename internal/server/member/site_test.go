package member

import (
	"errors"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// If discovery were the first to read a corrupt row, the member would exit at every start before
// its state was replaced.
func TestCheckSiteFindsCorruptionWithoutConfiguredNames(t *testing.T) {
	t.Parallel()
	fs := vfs.NewMem()
	e, err := storage.Open(storage.Options{FS: fs, Dir: "state", Split: mvcc.Split, CacheBytes: 1, OnCorrupt: func(error) {}})
	testkit.Check(t, err)
	defer e.Close()
	testkit.Check(t, state.Bootstrap(e, 1, []state.Member{{ID: 2, PeerURLs: []string{"https://a:1"}}}, state.MaxLevel, true))
	first := Disk{Config: &config.Config{Datacenter: "nyc2"}, Env: System(nil)}
	testkit.Check(t, first.ApplyFirst(e, 2))
	m, err := state.Open(e, state.Options{})
	testkit.Check(t, err)
	defer m.Close()

	testkit.Check(t, e.Flush())
	names, err := fs.List("state")
	testkit.Check(t, err)
	for _, name := range names {
		if strings.HasSuffix(name, ".sst") {
			f, err := fs.OpenReadWrite("state/"+name, vfs.WriteCategoryUnspecified)
			testkit.Check(t, err)
			_, err = f.WriteAt([]byte("corrupt"), 0)
			testkit.Check(t, errors.Join(err, f.Close()))
		}
	}
	joined := Disk{Config: new(config.Config)}
	if err := joined.CheckSite(m); !errors.Is(err, storage.ErrCorrupt) {
		t.Errorf("got %v, want %v", err, storage.ErrCorrupt)
	}
}

package failover

import (
	"log/slog"
	"path/filepath"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/testutil/fuzztest/onemember"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestDismissalRemainsWhileClusterCanBecomeWritable(t *testing.T) {
	t.Parallel()
	since := time.Unix(1e9, 0)
	row := successionRow{Formers: []RemoteCluster{{Cluster: 7, Dismissed: true, Since: since}}, Dismissed: []uint64{7}}
	if row.expireDismissal(7, since.Add(core.ReopenLifetime)); row.find(7) < 0 {
		t.Error("the successor would not be made read-only when it returns")
	}
	if row.expireDismissal(7, since.Add(time.Hour)); len(row.givenUp()) > 0 {
		t.Errorf("a dismissal that had no effect remains: %+v", row)
	}
}

// beforeOpen calls do before the file with the given base name is first opened.
type beforeOpen struct {
	vfs.FS
	name string
	do   func()
}

func (fs *beforeOpen) Open(name string, o ...vfs.OpenOption) (vfs.File, error) {
	if do := fs.do; do != nil && filepath.Base(name) == fs.name {
		fs.do = nil
		do()
	}
	return fs.FS.Open(name, o...)
}

type oneCluster struct{ member.View }

func (oneCluster) ClusterID() uint64 { return onemember.Cluster }

// A member that missed the previous cluster would record that it has stopped fencing it, and
// `standby abandon` would then refuse to run while that cluster is down.
func TestPreviousClusterIsFoundWhileItMovesIntoTheRow(t *testing.T) {
	t.Parallel()
	conf, env := config.Etcd(), datadir.System(slog.New(slog.DiscardHandler))
	fs := &beforeOpen{FS: env.FS, name: layout.Former}
	conf.DataDir, env.FS = filepath.Join(t.TempDir(), "data"), fs
	data, err := datadir.Open(conf, env)
	testkit.Check(t, err)
	defer data.Close()
	testkit.Check(t, data.StoreJSON(layout.Former, RemoteCluster{Cluster: 7}))
	c := Succession{View: oneCluster{}, Core: onemember.Start(t), Data: data}

	fs.do = func() { testkit.Check(t, c.update(t.Context(), func(*successionRow) {})) }
	if fencing := c.Fencing(t.Context()); !fencing || fs.do != nil {
		t.Errorf("Fencing is %t during the update (which ran: %t), want true", fencing, fs.do == nil)
	}
}

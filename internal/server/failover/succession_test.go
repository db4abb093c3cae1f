package failover

import (
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/store/core"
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

package backupplan

import (
	"testing"

	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/blobstore"
)

// Cluster 3 was created from cluster 2, and cluster 2 from cluster 1.
func TestOnlyClusterInUseHasPredecessor(t *testing.T) {
	t.Parallel()
	var list []blobstore.Object
	for i, cluster := range []uint64{1, 2, 3} {
		n := backupfile.Name{Kind: backupfile.KindState, Cluster: cluster, Index: 1, Time: at(i), History: 1}
		list = append(list, blobstore.Object{Name: n.String(), Bytes: 1})
	}
	p := New(list)
	for _, f := range p.withoutHeader(1) {
		f.Header = &backupfile.Info{Revision: int64(f.Cluster)}
	}
	for cluster, want := range map[uint64]*Cluster{1: nil, 2: nil, 3: p.Cluster(2)} {
		if got := p.Predecessor(p.Cluster(cluster)); got != want {
			t.Errorf("predecessor of cluster %d = %+v, want %+v", cluster, got, want)
		}
	}
}

package backupplan

import (
	"errors"
	"testing"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/blobstore"
)

func TestSuccessor(t *testing.T) {
	t.Parallel()
	type full struct {
		cluster  uint64
		minute   int
		revision int64
		signer   string
	}
	for name, c := range map[string]struct {
		files []full
		want  map[uint64]uint64
	}{
		"the former cluster still writes":  {[]full{{1, 0, 5, "k"}, {2, 1, 5, "k"}, {1, 2, 5, "k"}}, map[uint64]uint64{1: 2}},
		"failover and failback":            {[]full{{3, 0, 5, "k"}, {2, 1, 6, "k"}, {1, 2, 7, "k"}}, map[uint64]uint64{3: 1, 2: 1}},
		"unrelated clusters":               {[]full{{1, 0, 5, "k"}, {2, 1, 6, "other"}}, nil},
		"the former's first files expired": {[]full{{2, 1, 9, "k"}, {1, 2, 5, "k"}}, nil},
	} {
		var list []blobstore.Object
		headers := map[string]*backupfile.Info{}
		for _, f := range c.files {
			n := backupfile.Name{Kind: backupfile.KindState, Cluster: f.cluster, Index: 1, Time: at(f.minute), History: 1}
			list = append(list, blobstore.Object{Name: n.String(), Bytes: 1})
			headers[n.String()] = &backupfile.Info{Revision: f.revision, Signer: []byte(f.signer)}
		}
		p := New(list)
		for _, f := range p.withoutHeader(1) {
			f.Header = headers[f.String()]
		}
		for _, cluster := range p.Clusters {
			if got := p.Successor(cluster); got != p.Cluster(c.want[cluster.ID]) {
				t.Errorf("%s: the successor of %d is %+v, want %d", name, cluster.ID, got, c.want[cluster.ID])
			}
		}
	}
}

func TestHistorySelectsItsCluster(t *testing.T) {
	t.Parallel()
	var list []blobstore.Object
	for _, n := range []backupfile.Name{{Cluster: 1, History: 7}, {Cluster: 2, History: 8}, {Cluster: 3, History: 8}} {
		n.Kind, n.Index, n.Time = backupfile.KindState, 1, at(0)
		list = append(list, blobstore.Object{Name: n.String(), Bytes: 1})
	}
	p := New(list)
	for _, f := range p.withoutHeader(1) {
		f.Header = new(backupfile.Info)
	}
	if c, h, err := p.Select(Target{History: new(backuptypes.History(7))}, at(1)); err != nil || c.ID != 1 || h.ID != 7 {
		t.Errorf("history 7 selects %+v and %+v: %v", c, h, err)
	}
	if _, _, err := p.Select(Target{History: new(backuptypes.History(8))}, at(1)); !errors.Is(err, errSeveralClusters) {
		t.Errorf("a history of two clusters: %v", err)
	}
	if _, _, err := p.Select(Target{Cluster: 2, History: new(backuptypes.History(7))}, at(1)); !errors.Is(err, ErrNothing) {
		t.Errorf("a history of another cluster: %v", err)
	}
}

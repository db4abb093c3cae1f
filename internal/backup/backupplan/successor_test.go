package backupplan

import (
	"crypto/ed25519"
	"testing"

	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/blobstore"
)

// Cluster 2 was created from cluster 1, which then wrote one more backup.
func TestSuccessorThatWasGivenUp(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		last                  backupfile.Info
		recommended, outlived bool
	}{
		"idle":              {backupfile.Info{Revision: 5}, true, false},
		"abandoned":         {backupfile.Info{Revision: 5, Abandoned: []string{"0000000000000002"}}, false, false},
		"another abandoned": {backupfile.Info{Revision: 5, Abandoned: []string{"0000000000000003"}}, true, false},
		"later writes":      {backupfile.Info{Revision: 6}, false, true},
		"fenced late":       {backupfile.Info{Revision: 6, Replaced: true}, true, false},
	} {
		var list []blobstore.Object
		headers := []backupfile.Info{{Revision: 5}, {Revision: 5}, c.last}
		for i, cluster := range []uint64{1, 2, 1} {
			n := backupfile.Name{Kind: backupfile.KindState, Cluster: cluster, Index: uint64(i + 1), Time: at(i), History: 1}
			list = append(list, blobstore.Object{Name: n.String(), Bytes: 1})
		}
		p := New(list)
		for _, f := range p.withoutHeader(1) {
			f.Header = &headers[f.Index-1]
		}
		first := p.Cluster(1)
		if recommended, outlived := p.Successor(first) != nil, len(p.StaleSuccessors(first)) > 0; recommended != c.recommended || outlived != c.outlived {
			t.Errorf("%s: recommended %v, outlived %v", name, recommended, outlived)
		}
		want := c.recommended || c.outlived
		if protected, read := p.Predecessor(p.Cluster(2)) != nil, len(p.After(first, first.Newest())) > 0; protected != want || read != want {
			t.Errorf("%s: protected from pruning %v, read by a restore %v", name, protected, read)
		}
	}
}

// Cluster 1 gave up a failover to cluster 2. Cluster 1 was then lost, and the same standby took over.
func TestFailoverAfterOneThatWasGivenUp(t *testing.T) {
	t.Parallel()
	var list []blobstore.Object
	for i, cluster := range []uint64{1, 2} {
		n := backupfile.Name{Kind: backupfile.KindState, Cluster: cluster, Index: 1, Time: at(i), History: 1}
		list = append(list, blobstore.Object{Name: n.String(), Bytes: 1})
	}
	p := New(list)
	for _, f := range p.withoutHeader(1) {
		f.Header = &backupfile.Info{Revision: 5, Abandoned: []string{"0000000000000002"}} // the successor inherits the list
	}
	lost, current := p.Cluster(1), p.Cluster(2)
	if p.Successor(lost) != current {
		t.Error("the cluster in use is not recommended")
	}
	if p.Predecessor(current) != lost {
		t.Error("its backups are not protected from pruning")
	}
	if len(p.After(lost, lost.Newest())) == 0 {
		t.Error("a restore does not carry over its keys and revocations")
	}
}

// rotatedHeaders returns a header for a new signing key, and one after each of ten rotations.
func rotatedHeaders() []backupfile.Info {
	public, key, _ := ed25519.GenerateKey(nil)
	headers := []backupfile.Info{{Signer: public}}
	for i := range 10 {
		public, next, _ := ed25519.GenerateKey(nil)
		headers, key = append(headers, backupfile.Info{Signer: public, Succession: headers[i].Succession.Add(key, public)}), next
	}
	return headers
}

func TestClustersStayRelatedAfterRotation(t *testing.T) {
	t.Parallel()
	own, foreign := rotatedHeaders(), rotatedHeaders()
	otherFounder := own[1]
	otherFounder.Founder = 7
	for name, c := range map[string]struct {
		first, second      backupfile.Info
		related, continues bool
	}{
		"another cluster":         {own[0], foreign[1], false, false},
		"another founder":         {own[0], otherFounder, false, false},
		"one rotation":            {own[0], own[1], true, true},
		"eight rotations":         {own[0], own[8], true, true},
		"both have rotated":       {own[2], own[4], true, true},
		"start of a full chain":   {own[2], own[10], true, true},
		"before a full chain":     {own[1], own[10], false, false},
		"later files, former key": {own[1], own[0], true, false}, // its recovery code may be discarded
	} {
		var list []blobstore.Object
		for i, cluster := range []uint64{1, 2} {
			n := backupfile.Name{Kind: backupfile.KindState, Cluster: cluster, Index: 1, Time: at(i), History: 1}
			list = append(list, blobstore.Object{Name: n.String(), Bytes: 1})
		}
		p := New(list)
		first, second := p.Cluster(1), p.Cluster(2)
		first.Newest().Last().Header, second.Newest().Last().Header = &c.first, &c.second
		if a, b := len(p.Related(first)) > 0, len(p.Related(second)) > 0; a != c.related || b != c.related {
			t.Errorf("%s: related %v and %v, want %v", name, a, b, c.related)
		}
		named, protected, read := p.Successor(first) == second, p.Predecessor(second) == first, len(p.After(first, first.Newest())) > 0
		if named != c.continues || protected != c.continues || read != c.continues {
			t.Errorf("%s: named as the successor %v, protected from pruning %v, read by a restore %v; want %v", name, named, protected, read, c.continues)
		}
	}
}

// Cluster 1 has failed over to cluster 2, and retention has since removed its older files.
func TestRestoreReadsSuccessorThatBeginsEarlier(t *testing.T) {
	t.Parallel()
	var list []blobstore.Object
	for i, cluster := range []uint64{2, 1} {
		n := backupfile.Name{Kind: backupfile.KindState, Cluster: cluster, Index: 1, Time: at(i), History: 1}
		list = append(list, blobstore.Object{Name: n.String(), Bytes: 1})
	}
	p := New(list)
	for _, f := range p.withoutHeader(1) {
		f.Header = &backupfile.Info{Revision: 5, Replaced: f.Cluster == 1}
	}
	if got := p.After(p.Cluster(1), p.Cluster(1).Newest()); len(got) != 1 || got[0] != p.Cluster(2).Newest() {
		t.Errorf("got the later histories %v, want the history of cluster 2", got)
	}
}

// Cluster 2 continued cluster 1, and gave up a failover to cluster 3.
func TestAbandonedClusterIsNoManualSuccessor(t *testing.T) {
	t.Parallel()
	var list []blobstore.Object
	for i, cluster := range []uint64{1, 2} {
		n := backupfile.Name{Kind: backupfile.KindState, Cluster: cluster, Index: 1, Time: at(2 * i), History: 1}
		list = append(list, blobstore.Object{Name: n.String(), Bytes: 1})
	}
	p := New(list)
	p.Cluster(1).Newest().Last().Header = &backupfile.Info{}
	p.Cluster(2).Newest().Last().Header = &backupfile.Info{Abandoned: []string{"0000000000000003"}}
	files := []ManualFile{{Header: backupfile.Info{Cluster: 3, Time: at(1)}}, {Header: backupfile.Info{Cluster: 4, Time: at(3)}}}
	if got := p.ManualSuccessors(p.Cluster(1), files); len(got) != 1 || got[0] != 4 {
		t.Errorf("got the successors %v, want only cluster 4", got)
	}
}

// Cluster 1 was lost, and its successor has failed over to cluster 3. All clusters keep running, so
// retention lets their backups begin in any order.
func TestSuccessorsAreReadInOrder(t *testing.T) {
	t.Parallel()
	headers := map[uint64]*backupfile.Info{1: {Revision: 5}, 2: {Revision: 90, Replaced: true}, 3: {Revision: 90}}
	for _, order := range [][]uint64{{1, 2, 3}, {1, 3, 2}, {2, 1, 3}, {2, 3, 1}, {3, 1, 2}, {3, 2, 1}} {
		var list []blobstore.Object
		for i, cluster := range append(order, order...) {
			n := backupfile.Name{Kind: backupfile.KindState, Cluster: cluster, Index: uint64(i + 1), Time: at(i), History: 1}
			list = append(list, blobstore.Object{Name: n.String(), Bytes: 1})
		}
		p := New(list)
		for _, c := range p.Clusters {
			for _, f := range c.Newest().Files {
				f.Header = headers[c.ID]
			}
		}
		if got := p.After(p.Cluster(1), p.Cluster(1).Newest()); len(got) != 2 || got[0].Last().Cluster != 2 {
			t.Errorf("backups begin in the order %v: got %v, want the clusters 2 and 3", order, got)
		}
	}
}

func TestOnlyPossibleSuccessorsAreAhead(t *testing.T) {
	t.Parallel()
	own := backupfile.Info{Cluster: 1, Revision: 5, Abandoned: []string{"0000000000000003"}}
	for name, c := range map[string]struct {
		other backupfile.Info
		ahead bool
	}{
		"successor":                       {backupfile.Info{Cluster: 2, Revision: 9}, true},
		"predecessor":                     {backupfile.Info{Cluster: 2, Revision: 4}, false},
		"predecessor of planned failover": {backupfile.Info{Cluster: 2, Revision: 5}, false},
		"abandoned":                       {backupfile.Info{Cluster: 3, Revision: 9}, false},
		"both have rotated":               {backupfile.Info{Cluster: 2, Revision: 9, Signer: []byte("other")}, true},
		"another founder":                 {backupfile.Info{Cluster: 2, Revision: 9, Founder: 2}, false},
	} {
		var list []blobstore.Object
		for i, cluster := range []uint64{c.other.Cluster, 1} {
			n := backupfile.Name{Kind: backupfile.KindState, Cluster: cluster, Index: 1, Time: at(i), History: 1}
			list = append(list, blobstore.Object{Name: n.String(), Bytes: 1})
		}
		both, alone := New(list), New(list[1:])
		both.Cluster(c.other.Cluster).Newest().Last().Header = &c.other
		both.Cluster(1).Newest().Last().Header, alone.Cluster(1).Newest().Last().Header = &own, &own
		scheduled := len(both.AheadOf(both.Cluster(1), nil)) > 0
		manual := len(alone.AheadOf(alone.Cluster(1), []ManualFile{{Header: c.other}})) > 0
		if scheduled != c.ahead || manual != c.ahead {
			t.Errorf("%s: ahead with a scheduled backup %v, with a manual backup %v; want %v", name, scheduled, manual, c.ahead)
		}
	}
}

package backupplan

import (
	"errors"
	"testing"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/blobstore"
)

func TestUnaidedChoice(t *testing.T) {
	t.Parallel()
	a, b := info{Cluster: 1, Revision: 5}, info{Cluster: 2, Revision: 60}
	promoted, replaced := info{Cluster: 2, Revision: 60, FailoverFrom: 1}, info{Cluster: 1, Revision: 5, Replaced: true}
	for name, c := range map[string]struct {
		files              []info
		at                 Target
		restore, rehearsal uint64 // 0 if the admin must choose
	}{
		"restore":                        {[]info{a, b}, Target{}, 0, 2},
		"recorded failover":              {[]info{a, promoted, replaced}, Target{}, 2, 2},
		"failover of an earlier release": {[]info{a, b, replaced}, Target{}, 0, 2},
		"test cluster after a failover":  {[]info{a, promoted, {Cluster: 3, Revision: 70}}, Target{}, 0, 3},
		"time of the first cluster":      {[]info{a, a, b, b}, Target{Time: at(1)}, 1, 1},
		"time of the second cluster":     {[]info{a, a, b, b}, Target{Time: at(2)}, 2, 2},
		"revision of the first cluster":  {[]info{a, b}, Target{Revision: 5}, 1, 1},
		"time after a failover":          {[]info{a, replaced, b, b, replaced}, Target{Time: at(2)}, 2, 2},
		"competing clusters":             {[]info{a, a, promoted, a}, Target{Time: at(0)}, 0, 0},
		"unrelated clusters":             {[]info{a, a, {Cluster: 2, Revision: 60, Founder: 2}}, Target{Time: at(0)}, 0, 0},
	} {
		for rehearsal, want := range map[bool]uint64{false: c.restore, true: c.rehearsal} {
			c.at.Rehearsal = rehearsal
			got, _, err := Relate(planWith(c.files...), nil).Select(c.at, at(9))
			if want == 0 && !errors.Is(err, errSeveralClusters) || want != 0 && (err != nil || got.ID != want) {
				t.Errorf("%s, rehearsal %t: got %+v, %v; want cluster %d", name, rehearsal, got, err, want)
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
	if c, h, err := Relate(p, nil).Select(Target{History: new(backuptypes.History(7))}, at(1)); err != nil || c.ID != 1 || h.ID != 7 {
		t.Errorf("history 7 selects %+v and %+v: %v", c, h, err)
	}
	if _, _, err := Relate(p, nil).Select(Target{History: new(backuptypes.History(8))}, at(1)); !errors.Is(err, errSeveralClusters) {
		t.Errorf("a history of two clusters: %v", err)
	}
	if _, _, err := Relate(p, nil).Select(Target{Cluster: 2, History: new(backuptypes.History(7))}, at(1)); !errors.Is(err, ErrNothing) {
		t.Errorf("a history of another cluster: %v", err)
	}
}

func TestChoiceInTheFutureSelectsNothing(t *testing.T) {
	t.Parallel()
	p := planWith(info{Cluster: 1, Revision: 5}, info{Cluster: 2, Revision: 60})
	p.AddNote(backupfile.Note{To: 1, Cluster: 1, Kind: backupfile.NoteSupersedes, Time: at(30)})
	if c, _, err := Relate(p, nil).Select(Target{}, at(31)); err != nil || c.ID != 1 {
		t.Errorf("after the choice: got %+v, %v; want cluster 1", c, err)
	}
	if c, _, err := Relate(p, nil).Select(Target{}, at(9)); !errors.Is(err, errSeveralClusters) {
		t.Errorf("before the time of the choice: got %+v, %v; want the admin to choose", c, err)
	}
}

func TestChoiceKeepsTheTimesOfPredecessors(t *testing.T) {
	t.Parallel()
	p := planWith(info{Cluster: 1, Revision: 5}, info{Cluster: 2, Revision: 60})
	p.AddNote(backupfile.Note{To: 2, Cluster: 2, Kind: backupfile.NoteSupersedes, Time: at(2)})
	if c, _, err := Relate(p, nil).Select(Target{Time: at(0)}, at(9)); err != nil || c.ID != 1 {
		t.Errorf("got %+v, %v; want cluster 1, which alone covers the time", c, err)
	}
}

func TestChoiceDoesNotSupersedeLaterHistoryOfDeployment(t *testing.T) {
	t.Parallel()
	p := planWith(info{Cluster: 1, Revision: 5}, info{Cluster: 2, Revision: 60, History: 3 << 32, Deployments: []string{"d"}})
	p.AddNote(backupfile.Note{To: 1, Cluster: 1, History: 2 << 32, Kind: backupfile.NoteSupersedes, Time: at(30)})
	if by := Relate(p, nil).Of(2).SupersededBy; by != nil {
		t.Errorf("cluster 2 is superseded by cluster %d, want the wrong time of the note to be ignored", by.ID)
	}
}

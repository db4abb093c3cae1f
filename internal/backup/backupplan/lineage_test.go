package backupplan

import (
	"crypto/ed25519"
	"fmt"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/blobstore"
)

type info = backupfile.Info

// planWith returns a plan that has a full backup with each header, one a minute.
func planWith(headers ...info) *Plan {
	var list []blobstore.Object
	for i, h := range headers {
		n := backupfile.Name{Kind: backupfile.KindState, Cluster: h.Cluster, Index: uint64(i + 1), Time: at(i), History: 1}
		list = append(list, blobstore.Object{Name: n.String(), Bytes: 1})
	}
	p := New(list)
	for _, f := range p.withoutHeader(1) {
		f.Header = &headers[f.Index-1]
	}
	return p
}

// relations describes the relatives of a cluster.
func relations(c *Relative) string {
	var parts []string
	add := func(name string, list ...*Relative) {
		for _, o := range list {
			if o != nil {
				name += fmt.Sprint(" ", o.ID)
			}
		}
		if strings.Contains(name, " ") {
			parts = append(parts, name)
		}
	}
	add("after", c.Predecessor)
	add("successor", c.Successor)
	add("abandoned-by", c.AbandonedBy)
	add("superseded-by", c.SupersededBy)
	add("beside", c.Beside...)
	add("reads", c.Later...)
	add("doubts", slices.DeleteFunc(slices.Clone(c.Doubtful), func(o *Relative) bool { return slices.Contains(c.Later, o) })...)
	return strings.Join(parts, ", ")
}

func TestRelate(t *testing.T) {
	t.Parallel()
	of := func(cluster uint64, revision int64) info { return info{Cluster: cluster, Revision: revision} }
	replaced := func(cluster uint64, revision int64) info {
		return info{Cluster: cluster, Revision: revision, Replaced: true}
	}
	gaveUp := func(cluster, other uint64) info {
		return info{Cluster: cluster, Revision: 5, Abandoned: []string{fmt.Sprintf("%016x", other)}}
	}
	for name, c := range map[string]struct {
		files, manual []info
		chosen        uint64 // after the last file
		want          map[uint64]string
	}{
		"two restores": {
			files: []info{of(3, 5), of(2, 60), of(1, 70)},
			want:  map[uint64]string{3: "successor 1, reads 2 1", 2: "after 3, successor 1, reads 1", 1: "after 2"},
		},
		"the previous cluster is fenced late": {
			files: []info{of(1, 5), of(2, 60), replaced(1, 6)},
			want:  map[uint64]string{1: "successor 2, reads 2", 2: "after 1"},
		},
		"the previous cluster stays writable": {
			files: []info{of(1, 5), of(2, 60), of(1, 6)},
			want:  map[uint64]string{1: "beside 2, reads 2", 2: "after 1, beside 1, doubts 1"},
		},
		"and its first files have expired": {
			files: []info{of(2, 60), of(1, 6)},
			want:  map[uint64]string{1: "doubts 2", 2: "after 1, doubts 1"},
		},
		"the first files of a replaced cluster have expired": {
			files: []info{of(2, 5), replaced(1, 5)},
			want:  map[uint64]string{1: "successor 2, reads 2", 2: "after 1"},
		},
		"a recorded failover orders replaced clusters": {
			files: []info{{Cluster: 2, Revision: 5, Replaced: true, FailoverFrom: 1}, of(1, 5)},
			want:  map[uint64]string{1: "doubts 2", 2: "after 1, doubts 1"},
		},
		"a test cluster is superseded": {
			files: []info{of(1, 5), of(2, 60), of(1, 6)}, chosen: 1,
			want: map[uint64]string{1: "reads 2", 2: "after 1, superseded-by 1, doubts 1"},
		},
		"a failover is abandoned": {
			files: []info{of(1, 5), of(2, 5), gaveUp(1, 2)},
			want:  map[uint64]string{2: "abandoned-by 1, doubts 1"},
		},
		"the same standby takes over later": {
			files: []info{gaveUp(1, 2), gaveUp(2, 2)},
			want:  map[uint64]string{1: "successor 2, reads 2", 2: "after 1"},
		},
		"only manual backups follow": {
			files: []info{of(1, 5), gaveUp(2, 3)}, manual: []info{{Cluster: 3, Revision: 50, Time: at(1)}, {Cluster: 4, Revision: 60, Time: at(3)}},
			want: map[uint64]string{1: "successor 2, reads 2 4", 2: "after 1, reads 4", 3: "abandoned-by 2, reads 4", 4: "after 3"},
		},
		"other keys may belong to a successor": {
			files: []info{of(1, 5), {Cluster: 2, Revision: 60, Signer: []byte("other")}},
			want:  map[uint64]string{1: "doubts 2"},
		},
		"another founder": {files: []info{of(1, 5), {Cluster: 2, Revision: 60, Founder: 2}}},
	} {
		p := planWith(c.files...)
		if c.chosen != 0 {
			p.AddNote(backupfile.Note{To: c.chosen, Cluster: c.chosen, Kind: backupfile.NoteSupersedes, Time: at(len(c.files))})
		}
		var manual []ManualFile
		for _, h := range c.manual {
			manual = append(manual, ManualFile{Header: h})
		}
		for _, r := range Relate(p, manual) {
			if got := relations(r); got != c.want[r.ID] {
				t.Errorf("%s: cluster %d has the relations %q, want %q", name, r.ID, got, c.want[r.ID])
			}
		}
	}
}

// Cluster 1 was lost, and its successor has failed over to cluster 3. All clusters keep running, so
// retention lets their backups begin in any order.
func TestSuccessorsAreReadInOrder(t *testing.T) {
	t.Parallel()
	a, b, c := info{Cluster: 1, Revision: 5}, info{Cluster: 2, Revision: 90, Replaced: true}, info{Cluster: 3, Revision: 90}
	for _, order := range [][]info{{a, b, c}, {a, c, b}, {b, a, c}, {b, c, a}, {c, a, b}, {c, b, a}} {
		if got := relations(Relate(planWith(append(order, order...)...), nil).Of(1)); !strings.HasSuffix(got, "reads 2 3") {
			t.Errorf("backups begin in the order %+v: got %q, want the clusters 2 and 3 to be read", order, got)
		}
	}
}

// rotatedHeaders returns a header for a new signing key, and one after each of ten rotations.
func rotatedHeaders() []info {
	public, key, _ := ed25519.GenerateKey(nil)
	headers := []info{{Signer: public}}
	for i := range 10 {
		public, next, _ := ed25519.GenerateKey(nil)
		headers, key = append(headers, info{Signer: public, Succession: headers[i].Succession.Add(key, public)}), next
	}
	return headers
}

func TestClustersStayRelatedAfterRotation(t *testing.T) {
	t.Parallel()
	own, foreign := rotatedHeaders(), rotatedHeaders()
	otherFounder := own[1]
	otherFounder.Founder = 7
	for name, c := range map[string]struct {
		first, second      info
		related, continues bool
	}{
		"another cluster":           {own[0], foreign[1], false, false},
		"another founder":           {own[0], otherFounder, false, false},
		"one rotation":              {own[0], own[1], true, true},
		"eight rotations":           {own[0], own[8], true, true},
		"both have rotated":         {own[2], own[4], true, true},
		"start of a full chain":     {own[2], own[10], true, true},
		"before a full chain":       {own[1], own[10], false, false},
		"later files, previous key": {own[1], own[0], true, false}, // its recovery code may be discarded
	} {
		c.first.Cluster, c.second.Cluster = 1, 2
		l := Relate(planWith(c.first, c.second), nil)
		first, second := l.Of(1), l.Of(2)
		if a, b, foreign := len(first.Related) > 0, len(second.Related) > 0, first.Files.Newest().Foreign(&c.second); a != c.related || b != c.related || foreign == c.related {
			t.Errorf("%s: related %v and %v, foreign %v; want related to be %v", name, a, b, foreign, c.related)
		}
		if named, read := first.Successor == second, len(first.Later) > 0; named != c.continues || read != c.continues {
			t.Errorf("%s: named as the successor %v, read by a restore %v; want %v", name, named, read, c.continues)
		}
	}
}

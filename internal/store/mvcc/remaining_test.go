package mvcc

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/store/storage"
)

// TestCountsOfPages: a list in pages has the counts that a walk finds, while keys come and go, at a fixed revision and at the newest.
func TestCountsOfPages(t *testing.T) {
	t.Parallel()
	x := openInstance(t, vfs.NewMem(), indexLimits{4, 4})
	defer x.close(t)
	r := rand.New(rand.NewPCG(1, 2))
	change := func() {
		line := []string{"put k%02d 1", "put k%02d 2", "delete k%02d"}[r.IntN(3)]
		if _, err := x.transcribe(fmt.Sprintf(line, r.IntN(60))); err != nil {
			t.Fatal(err)
		}
	}
	read := func(q Query) Page {
		page, err := x.s.Read(x.e, q)
		if err != nil {
			t.Fatal(err)
		}
		return page
	}
	for range 100 {
		change()
	}
	remembered := 0
	for range 300 {
		q := Query{Span: storage.Span{Start: []byte("k"), End: [][]byte{nil, []byte("k30"), []byte("l")}[r.IntN(3)]}, Limit: 1 + r.Int64N(9)}
		switch r.IntN(8) { // what follows the last key of such pages is not the rest of the count
		case 0:
			q.Order = SortDescend
		case 1:
			q.Target = SortByMod
		case 2:
			q.MinModRevision = x.s.Revision() - 20
		case 3:
			q.NoCount = true
		case 4:
			q.MaxBytes = 10
		}
		for page, fixed := read(q), r.IntN(2) == 0; page.More; {
			next := Query{Span: storage.Span{Start: append(slices.Clone(page.KVs[len(page.KVs)-1].Key), 0), End: q.Span.End}, Revision: q.Revision}
			if fixed && q.Revision == 0 {
				next.Revision = page.Revision
			}
			if r.IntN(2) == 0 {
				change()
			}
			if _, ok := x.s.remaining.find(next.Span, next.Revision); ok {
				remembered++
			}
			all := len(read(next).KVs)
			next.Limit = q.Limit
			if page, q = read(next), next; page.Count != int64(all) {
				t.Fatalf("%+v: count %d, but there are %d keys", q, page.Count, all)
			}
		}
	}
	if remembered < 100 {
		t.Errorf("only %d counts were remembered", remembered)
	}
}

func TestCountsOfWrites(t *testing.T) {
	t.Parallel()
	x := openInstance(t, vfs.NewMem(), indexLimits{4, 4})
	defer x.close(t)
	for _, lines := range []string{"put a 1\nput b 1\nput c 1", "delete a z", "delete a"} {
		if _, err := x.transcribe(lines); err != nil {
			t.Fatal(err)
		}
	}
	if m := x.s.Metrics(); m.Puts != 3 || m.Deletes != 2 { // as in etcd: operations, however many keys they delete
		t.Errorf("%d puts, %d deletions", m.Puts, m.Deletes)
	}
}

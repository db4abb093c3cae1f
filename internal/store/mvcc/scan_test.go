package mvcc

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/store/storage"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestReadsOverDeletedKeys: the head of a queue lies behind all that was taken out. When reads keep stepping over those rows, the engine removes
// them, though nobody writes any more. Reads of live keys make it rewrite nothing.
func TestReadsOverDeletedKeys(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		e, err := storage.Open(storage.Options{FS: vfs.NewMem(), Dir: "data", Split: Split}) // with tables as large as a member's
		if err != nil {
			t.Fatal(err)
		}
		x := &instance{e: e, b: e.NewBatch()}
		if x.s, err = OpenSpace(e, SpaceEtcd); err != nil {
			t.Fatal(err)
		}
		defer x.close(t)
		batch := func(lines string) {
			if _, err := x.transcribe(lines); err != nil {
				t.Fatal(err)
			}
		}
		const keys = 5000
		var lines strings.Builder
		for i := range keys + 2 {
			fmt.Fprintf(&lines, "put q%05d 1\n", i)
		}
		batch(lines.String())
		// works reports whether some hundred reads make the engine flush or compact.
		works := func(q Query, count int64) bool {
			<-time.After(time.Minute) // what the writes before have begun
			before := x.e.Metrics()
			for range 300 {
				if page, err := x.s.Read(x.e, q); err != nil || page.Count != count {
					t.Fatal(page.Count, err)
				}
				<-time.After(time.Second)
			}
			after := x.e.Metrics()
			return after.Flushes+after.Compactions > before.Flushes+before.Compactions
		}
		queue := storage.Span{Start: []byte("q"), End: []byte("r")}
		if works(Query{Span: queue, KeysOnly: true}, keys+2) {
			t.Error("live keys were rewritten")
		}
		batch(fmt.Sprintf("delete q q%05d\nput z 1", keys))
		batch(fmt.Sprint("compact ", x.s.Revision()))
		if more, err := x.s.Sweep(x.e, 3*keys); more || err != nil {
			t.Fatal(more, err)
		}
		head := Query{Span: queue, Limit: 1}
		if !works(head, 2) {
			t.Error("the deleted keys were not removed")
		}
		if works(head, 2) {
			t.Error("reads still step over them")
		}
	})
}

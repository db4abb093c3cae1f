package mvcc

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/store/storage"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestEventsOfQuietKeys: between the changes of a span lie stretches of other keys, long and short. Events finds what a filter over all
// events finds, and for few keys it does not read those stretches.
func TestEventsOfQuietKeys(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	x := openInstance(t, vfs.NewMem(), indexLimits{maxLeaf, maxFanout})
	defer x.close(t)
	r := rand.New(rand.NewPCG(1, 2))
	batch := func(lines string) {
		if _, err := x.transcribe(lines); err != nil {
			t.Fatal(err)
		}
	}
	for x.s.Revision() < 2*maxEventRows {
		var lines strings.Builder
		for range r.IntN(8 * quietRows) {
			fmt.Fprintf(&lines, "put other%d 1\n--\n", r.IntN(2*quietKeys))
		}
		for range 1 + r.IntN(3) {
			fmt.Fprintf(&lines, []string{"put %s 1\n", "put %s 2\n", "delete %s\n"}[r.IntN(3)], []string{"a", "aa", "b", "z"}[r.IntN(4)])
			lines.WriteString([]string{"", "--\n"}[r.IntN(2)]) // several changes in one revision too
		}
		batch(lines.String())
	}
	const compacted = 3000
	batch(fmt.Sprint("compact ", compacted))
	if more, err := x.s.Sweep(x.e, 2*compacted); more || err != nil {
		t.Fatal(more, err)
	}
	read := func(span storage.Span, from, to int64) (all []Event, calls int) {
		for ; from <= to; calls++ {
			revs, next, err := x.s.Events(x.e, span, from, to, 0, 0)
			if err != nil {
				t.Fatal(err)
			}
			for _, rev := range revs {
				all = append(all, rev.Events...)
			}
			from = next
		}
		return all, calls
	}
	now := x.s.Revision()
	all, _ := read(storage.Span{}, compacted, now)
	for _, s := range [][2]string{{"a", "a\x00"}, {"a", "c"}, {"never", "never\x00"}, {"other7", "other7\x00"}, {"other1", "other2"}, {"other", "p"}, {"y", ""}} {
		span := storage.Span{Start: []byte(s[0])}
		if s[1] != "" {
			span.End = []byte(s[1])
		}
		for i := range 8 {
			from, to := int64(compacted), now
			if i > 0 {
				from += r.Int64N(now - from)
				to -= r.Int64N(now - from)
			}
			want := slices.DeleteFunc(slices.Clone(all), func(e Event) bool {
				return !span.Contains(e.KV.Key) || e.KV.ModRevision < from || e.KV.ModRevision > to
			})
			got, calls := read(span, from, to)
			if !slices.EqualFunc(got, want, func(a, b Event) bool { return a.Type == b.Type && a.KV.ModRevision == b.KV.ModRevision }) {
				t.Errorf("%q from %d to %d: %d events, want %d", s, from, to, len(got), len(want))
			}
			if calls > 1 && !strings.HasPrefix(s[0], "other") {
				t.Errorf("%q from %d to %d: %d calls", s, from, to, calls)
			}
		}
	}
}

package mvcc

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/store/storage"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestEventsOfQuietKeys: between the changes of a span lie stretches of other keys, long and short. Events finds what a filter over all
// events finds.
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
	for x.s.Revision() < 40_000 {
		var lines strings.Builder
		for range r.IntN(64 * quietRows) {
			fmt.Fprintf(&lines, "put other%d 1\n--\n", r.IntN(512))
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
	read := func(span storage.Span, from, to int64) (all []Event) {
		for from <= to {
			revs, next, err := x.s.Events(x.e, span, from, to, r.IntN(50), 0)
			if err != nil {
				t.Fatal(err)
			}
			for _, rev := range revs {
				all = append(all, rev.Events...)
			}
			from = next
		}
		return all
	}
	now := x.s.Revision()
	all := read(storage.Span{}, compacted, now)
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
			got := read(span, from, to)
			if !slices.EqualFunc(got, want, func(a, b Event) bool { return a.Type == b.Type && a.KV.ModRevision == b.KV.ModRevision }) {
				t.Errorf("%q from %d to %d: %d events, want %d", s, from, to, len(got), len(want))
			}
		}
	}
}

// TestEventsCostWhatTheSpanMissed counts the rows that a watch reads while other keys have changed in many revisions, or in one.
func TestEventsCostWhatTheSpanMissed(t *testing.T) {
	t.Parallel()
	const others, changes = 20_000, 10
	for _, keys := range []int{1, 500} {
		for name, end := range map[string]string{"many revisions": "--\n", "one revision": ""} {
			x := openInstance(t, vfs.NewMem(), indexLimits{maxLeaf, maxFanout})
			defer x.close(t)
			var setup, missed strings.Builder
			for i := range keys {
				fmt.Fprintf(&setup, "put config%d 1\n", i)
			}
			for i := range others {
				if fmt.Fprintf(&missed, "put other%d 1\n%s", i, end); i%(others/changes) == 0 {
					fmt.Fprintf(&missed, "--\nput config%d 2\n--\n", i%keys)
				}
			}
			_, err := x.transcribe(setup.String())
			from := x.s.Revision() + 1
			if _, failed := x.transcribe(missed.String()); err != nil || failed != nil {
				t.Fatal(err, failed)
			}
			var revs []RevisionEvents
			work := turns.Begin(turns.Caller{})
			err = work.Do(t.Context(), func() (err error) {
				revs, _, err = x.s.Events(storage.Metered(x.e, work), storage.PrefixSpan([]byte("config")), from, x.s.Revision(), 0, 0)
				return err
			})
			if rows, most := work.Spent()/turns.Row, 6*keys+4*changes*quietRows; err != nil || len(revs) != changes || rows > most {
				t.Errorf("%d keys, %s: read %d rows for %d revisions (%v), want at most %d rows for %d", keys, name, rows, len(revs), err, most, changes)
			}
		}
	}
}

// TestEventsAtTheCompactRevisionIncludeDeletions: the sweep has removed the tombstone, so a search of the versions would miss it.
func TestEventsAtTheCompactRevisionIncludeDeletions(t *testing.T) {
	t.Parallel()
	for _, others := range []int{1, quietRows, 10 * quietRows} {
		x := openInstance(t, vfs.NewMem(), indexLimits{maxLeaf, maxFanout})
		defer x.close(t)
		var lines strings.Builder
		for i := range others {
			fmt.Fprintf(&lines, "put other%d 1\n", i)
		}
		for _, batch := range []string{"put watched 1", lines.String() + "delete watched", "put later 1", "compact 3"} {
			if _, err := x.transcribe(batch); err != nil {
				t.Fatal(err)
			}
		}
		_, swept := x.s.Sweep(x.e, 10_000)
		revs, _, err := x.s.Events(x.e, storage.KeySpan([]byte("watched")), 3, 4, 0, 0)
		if swept != nil || err != nil || len(revs) != 1 || revs[0].Events[0].Type != EventDelete {
			t.Errorf("after %d other keys: got %+v (%v, %v), want the deletion", others, revs, swept, err)
		}
	}
}

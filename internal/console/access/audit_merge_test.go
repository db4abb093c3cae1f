package access

import (
	"maps"
	"slices"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

// searchModel searches a log as a member does. Event n has the time n*step, and every seventh matches.
func searchModel(log string, step, before, budget uint64) (s searched) {
	s.member.Key = log
	if before == 0 {
		before = 1001
	}
	for seq := before - 1; seq > 0; seq-- {
		e := audit.Event{Seq: seq, Time: time.Unix(int64(seq*step), 0)}
		if before-seq > budget || len(s.Events) == pageSize {
			s.Next, s.Reached = seq+1, e.Time
			break
		}
		if seq%7 == 0 {
			s.Events = append(s.Events, e)
		}
	}
	return s
}

func TestPagesContainEveryEventOnceInOrder(t *testing.T) {
	t.Parallel()
	for _, budget := range []uint64{3, 150, 5000} {
		var all []event
		for before := (cursor{}); before != nil; {
			p := merge([]searched{
				searchModel("a", 2, before["a"], budget), searchModel("b", 3, before["b"], budget), searchModel("c", 50, before["c"], budget),
			}, before)
			if len(p.Events) > pageSize || p.next != nil && len(p.Events) < pageSize && p.Reached.IsZero() {
				t.Fatalf("budget %d: a page has %d events", budget, len(p.Events))
			}
			all, before = append(all, p.Events...), p.next
		}
		distinct := map[event]bool{}
		for _, e := range all {
			distinct[e] = true
		}
		sorted := slices.IsSortedFunc(all, func(a, b event) int { return b.Time.Compare(a.Time) })
		if want := 3 * (1000 / 7); len(all) != want || len(distinct) != want || !sorted {
			t.Errorf("budget %d: %d events, %d distinct, sorted = %v", budget, len(all), len(distinct), sorted)
		}
	}
}

func TestAbsentMemberKeepsItsPosition(t *testing.T) {
	t.Parallel()
	if p := merge([]searched{searchModel("a", 1, 900, 5000)}, cursor{"a": 900, "b": 42}); p.next["b"] != 42 {
		t.Errorf("next = %v", p.next)
	}
}

func FuzzCursor(f *testing.F) {
	for _, seed := range []string{"", "3b6a27bcceb6a42d.7", "a.1_b.18446744073709551615", "a.-1", "_", ".0"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		fuzztest.Limit(t, len(text))
		c, err := parseCursor(text)
		if err != nil {
			return
		}
		if again, err := parseCursor(c.String()); err != nil || !maps.Equal(c, again) {
			t.Errorf("%v became %v, %v", c, again, err)
		}
	})
}

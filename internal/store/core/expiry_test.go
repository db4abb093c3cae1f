package core

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"testing"
	"time"
)

var epoch = time.Unix(1_700_000_000, 0)

// after returns the time that many seconds after epoch.
func after(s float64) time.Time { return epoch.Add(time.Duration(s * float64(time.Second))) }

// rows are the lifetimes that a clock loads, in the order of ids.
type rows[K cmp.Ordered] []lifetime[K]

func (r rows[K]) row(id K) (lifetime[K], error) {
	for _, l := range r {
		if l.id == id {
			return l, nil
		}
	}
	return lifetime[K]{}, nil
}

// page reads a page as from the table of leases, whose pages begin with the id after, or as from that of sessions, whose pages do not.
func (r rows[K]) page(inclusive bool) func(after K, limit int) ([]lifetime[K], error) {
	return func(after K, limit int) ([]lifetime[K], error) {
		at, found := slices.BinarySearchFunc(r, after, func(l lifetime[K], id K) int { return cmp.Compare(l.id, id) })
		if found && !inclusive {
			at++
		}
		return r[at:min(len(r), at+limit)], nil
	}
}

func whole[K comparable](id K, life time.Duration) lifetime[K] { return lifetime[K]{id, life, life} }

// wantExpired checks that exactly these ids have expired, and returns the term in which to propose their end.
func wantExpired[K cmp.Ordered, V any](t *testing.T, c *expiryClock[K, V], now time.Time, limit int, want ...K) uint64 {
	t.Helper()
	c.took = time.Hour // use the largest window
	ids, term := c.expired(now, limit)
	if !slices.Equal(ids, want) {
		t.Fatalf("%v have ended, want %v", ids, want)
	}
	return term
}

// renew restarts the timer of id, as lessor and sessionClock do. It returns false if id has expired.
func renew[K cmp.Ordered, V any](t *testing.T, c *expiryClock[K, V], id K, now time.Time, r rows[K]) bool {
	t.Helper()
	c.mu.Lock()
	defer c.mu.Unlock()
	found, err := c.findLocked(id, r.row)
	if err != nil {
		t.Fatal(err)
	}
	if found == nil || !found.pending() {
		return false
	}
	c.renewLocked(found, now)
	return true
}

// TestExpiryClockNeedsLeadership: the clock runs only on the leader, and starts again in a new term.
func TestExpiryClockNeedsLeadership(t *testing.T) {
	t.Parallel()
	var c expiryClock[string, struct{}]
	table := rows[string]{whole("a", 10*time.Second)}
	idle := func() {
		t.Helper()
		c.start(whole("b", time.Second), epoch)
		c.drop("b")
		must(t, c.load(func(string, int) ([]lifetime[string], error) { t.Fatal("it reads"); return nil, nil }))
		if renew(t, &c, "a", epoch, table) || len(c.timers) != 0 {
			t.Fatal("it does not lead")
		}
		wantExpired(t, &c, after(1e6), 10)
	}
	idle()
	c.follow(true, 2, epoch)
	must(t, c.load(table.page(false)))
	c.follow(true, 2, after(9)) // nothing new
	wantExpired(t, &c, after(9.9), 10)
	c.follow(true, 3, after(9.9))
	must(t, c.load(table.page(false)))
	wantExpired(t, &c, after(19.8), 10)
	if term := wantExpired(t, &c, after(19.9), 10, "a"); term != 3 {
		t.Fatal(term)
	}
	c.follow(false, 3, after(20))
	idle()
}

// TestExpiryClockLoads loads whole tables page by page, for both kinds of pages.
func TestExpiryClockLoads(t *testing.T) {
	t.Parallel()
	t.Run("numbers, with a grace", func(t *testing.T) {
		t.Parallel()
		c := expiryClock[int64, struct{}]{first: math.MinInt64, grace: time.Second}
		r := rows[int64]{whole[int64](math.MinInt64, 10*time.Second)}
		for i := range int64(2 * expiryPage) {
			r = append(r, whole(i-5, 10*time.Second))
		}
		testLoad(t, &c, append(r, whole[int64](math.MaxInt64, 10*time.Second)), true)
	})
	t.Run("names", func(t *testing.T) {
		t.Parallel()
		var r rows[string]
		for i := range 2*expiryPage + 2 {
			r = append(r, whole(fmt.Sprintf("%06d", i), 10*time.Second))
		}
		testLoad(t, &expiryClock[string, struct{}]{}, r, false)
	})
}

func testLoad[K cmp.Ordered](t *testing.T, c *expiryClock[K, struct{}], r rows[K], inclusive bool) {
	c.follow(true, 1, epoch)
	read := func(after K, limit int) ([]lifetime[K], error) {
		if c.mu.TryLock() {
			t.Fatal("an effect of the log could come in between")
		}
		return r.page(inclusive)(after, limit)
	}
	last := len(r) - 1
	must(t, c.load(read))
	if c.loaded || len(c.timers) != expiryPage {
		t.Fatalf("%d after the first page", len(c.timers))
	}
	// Changes by the log during loading are kept: one is created again, one is renewed, one ends.
	c.start(whole(r[last-2].id, 20*time.Second), after(5))
	if !renew(t, c, r[last-1].id, after(5), r) {
		t.Fatal("its page has not been read yet, but it is there")
	}
	if renew(t, c, r[last].id, after(5), r[:last]) {
		t.Fatal("it is not there")
	}
	gone := r[last].id
	r = r[:last]
	for i := 0; !c.loaded; i++ {
		if i == 3 {
			t.Fatal("it reads on and on")
		}
		must(t, c.load(read))
	}
	if len(c.timers) != len(r) || len(c.schedule.timers) != len(r) || c.timers[gone] != nil {
		t.Fatal(len(c.timers), len(c.schedule.timers))
	}
	must(t, c.load(func(K, int) ([]lifetime[K], error) { t.Fatal("all is read"); return nil, nil }))
	grace := c.grace.Seconds()
	wantExpired(t, c, after(10+grace-0.1), len(r))
	if ids, _ := c.expired(after(10+grace), len(r)); len(ids) != len(r)-2 || slices.Contains(ids, r[last-2].id) || slices.Contains(ids, r[last-1].id) {
		t.Fatalf("%d of %d have ended", len(ids), len(r))
	}
	wantExpired(t, c, after(15), len(r), r[last-1].id)
}

func TestExpiryClockReportsWhatItCannotRead(t *testing.T) {
	t.Parallel()
	var c expiryClock[string, struct{}]
	c.follow(true, 1, epoch)
	want(t, c.load(func(string, int) ([]lifetime[string], error) { return nil, errMalformedCall }), errMalformedCall)
	if c.loaded {
		t.Fatal("it must read again")
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	_, err := c.findLocked("a", func(string) (lifetime[string], error) { return lifetime[string]{}, errMalformedCall })
	want(t, err, errMalformedCall)
}

// TestExpiryClockKnowsWhatWasLeft: the remaining time in the state is used once; a renewal gives the full lifetime. The callback begun is
// called in both cases.
func TestExpiryClockKnowsWhatWasLeft(t *testing.T) {
	t.Parallel()
	var c expiryClock[int64, int] // its value counts how often each timer started
	c.onStart = func(t *expiryTimer[int64, int], _ time.Time) { t.value.extra++ }
	c.follow(true, 1, epoch)
	table := rows[int64]{{id: 1, ttl: 10 * time.Second, remaining: 3 * time.Second}, {id: 2, ttl: 10 * time.Second, remaining: 3 * time.Second}, {id: 3}}
	must(t, c.load(table.page(true)))
	if !renew(t, &c, 2, after(1), table) || c.timers[1].value.extra != 1 || c.timers[2].value.extra != 2 {
		t.Fatal("nobody was told")
	}
	if renew(t, &c, 3, after(1), table) {
		t.Fatal("it has no life, and so no end")
	}
	wantExpired(t, &c, after(2.9), 10)
	wantExpired(t, &c, after(3), 10, 1)
	wantExpired(t, &c, after(10.9), 10)
	wantExpired(t, &c, after(11), 10, 2)
	wantExpired(t, &c, after(1e6), 10)
}

// TestExpiryClockProposes: the clock returns each expired id once, in batches, the earliest first, and only a few batches at a time.
func TestExpiryClockProposes(t *testing.T) {
	t.Parallel()
	var c expiryClock[string, struct{}]
	c.follow(true, 7, epoch)
	for i, id := range []string{"a", "b", "c", "d", "e"} {
		c.start(whole(id, time.Duration(5-i)*time.Second), epoch)
	}
	now := after(5)
	term := wantExpired(t, &c, now, 2, "e", "d")
	wantExpired(t, &c, now, 2, "c", "b")
	wantExpired(t, &c, now, 2) // maxExpiriesInFlight
	if renew(t, &c, "e", now, nil) || !renew(t, &c, "a", now, nil) {
		t.Fatal("what is proposed to end cannot be renewed; what is not can")
	}
	// The first proposal was applied, the second was certainly not.
	c.drop("e")
	c.drop("d")
	c.decided([]string{"e", "d"}, term, now, now, false)
	c.drop("c") // a client has ended it at the same time
	c.decided([]string{"c", "b"}, term, now, now, true)
	wantExpired(t, &c, now.Add(expiryRetryDelay-1), 2)
	wantExpired(t, &c, now.Add(expiryRetryDelay), 2, "b")
	// The result is unknown: the id is not returned again.
	c.decided([]string{"b"}, term, now, now, false)
	wantExpired(t, &c, after(9.9), 2)
	c.start(whole("b", 20*time.Second), after(9))
	wantExpired(t, &c, after(28.9), 2, "a")
	wantExpired(t, &c, after(29), 2, "b")
}

// TestExpiryClockForgetsFormerProposals: the result of a proposal from another term, or from before the machine was replaced, changes no
// timer; and one term never has more than maxExpiriesInFlight proposals.
func TestExpiryClockForgetsFormerProposals(t *testing.T) {
	t.Parallel()
	var c expiryClock[string, struct{}]
	table := rows[string]{whole("a", time.Second), whole("b", time.Second), whole("c", time.Second), whole("d", time.Second)}
	c.follow(true, 1, epoch)
	must(t, c.load(table.page(false)))
	wantExpired(t, &c, after(1), 1, "a")
	wantExpired(t, &c, after(1), 1, "b")
	c.follow(true, 2, after(1))
	must(t, c.load(table.page(false)))
	c.decided([]string{"a"}, 1, after(1), after(1), true)
	c.decided([]string{"b"}, 1, after(1), after(1), true)
	wantExpired(t, &c, after(2), 1, "a")
	wantExpired(t, &c, after(2), 1, "b")
	c.reload()
	must(t, c.load(table.page(false)))
	if len(c.schedule.timers) != len(table) {
		t.Fatal("not all was read again")
	}
	wantExpired(t, &c, after(3), 1)
	c.decided([]string{"a"}, 2, after(2), after(2), true)
	if len(c.schedule.timers) != len(table) {
		t.Fatal("one timer is there twice")
	}
	wantExpired(t, &c, after(3), 1, "a")
	wantExpired(t, &c, after(3), 1)
}

// smallWindow is the number of leases in flight on a responsive cluster.
const smallWindow = 25

func TestExpiryWindowIsSmallUnlessExpiryWouldStarve(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name       string
		took, late time.Duration
		want       int
	}{
		{"responsive", time.Millisecond, time.Second, smallWindow},
		{"loaded", 100 * time.Millisecond, time.Second, 500},
		{"overloaded", 900 * time.Millisecond, time.Second, 900},
		{"late", time.Millisecond, time.Hour, smallWindow},
	} {
		var c expiryClock[int, struct{}]
		c.follow(true, 1, epoch)
		for id := range 2000 {
			c.start(whole(id, time.Second), epoch)
		}
		ids, term := c.expired(after(1), leasesPerRevoke)
		c.decided(ids, term, after(1), after(1).Add(test.took), false)
		got := 0
		for len(ids) > 0 {
			ids, _ = c.expired(after(1).Add(test.late), leasesPerRevoke)
			got += len(ids)
		}
		if got != test.want {
			t.Errorf("%s: %d leases are in flight, want %d", test.name, got, test.want)
		}
	}
}

func TestOnlyALargeBacklogExpiresInTheOrderOfIDs(t *testing.T) {
	t.Parallel()
	for _, n := range []int{minExpiryGroup - 1, maxExpiryGroup} {
		var c expiryClock[int, struct{}]
		c.follow(true, 1, epoch)
		for id := range n {
			c.start(whole(id, time.Second), epoch.Add(-time.Duration(id))) // a higher ID expires earlier
		}
		c.start(whole(-1, time.Hour), epoch)
		var got []int
		for ids := []int{0}; len(ids) > 0; got = append(got, ids...) {
			ids, _ = c.expired(after(1), leasesPerRevoke)
			c.decided(ids, 1, after(1), after(1), false)
			if len(got) == 0 { // while they wait, one ID is granted again and another is renewed
				c.start(whole(n/2, time.Hour), after(1))
				c.renewLocked(c.timers[n/3], after(1))
			}
		}
		if n < minExpiryGroup {
			slices.Reverse(got)
		}
		if len(got) != n-2 || !slices.IsSorted(got) || got[0] != 0 || slices.Contains(got, n/2) || slices.Contains(got, n/3) {
			t.Errorf("%d of %d IDs expired (in order: %t), want all except %d and %d", len(got), n, slices.IsSorted(got), n/3, n/2)
		}
	}
}

// The model applies proposals in order. A round trip is the time of the network and the disk, plus
// the time to apply the proposal and those before it.
func TestMassExpiryIsFastAndKeepsRoundTripsShort(t *testing.T) {
	t.Parallel()
	const leases, minRate, maxRoundTrip = 100_000, 5000, 100 * time.Millisecond
	for _, test := range []struct {
		name             string
		commit, perLease time.Duration
	}{
		{"fast members", time.Millisecond, 20 * time.Microsecond},
		{"slow members", 5 * time.Millisecond, 150 * time.Microsecond},
		{"slow network", 70 * time.Millisecond, 20 * time.Microsecond},
	} {
		var c expiryClock[int, struct{}]
		c.follow(true, 1, epoch)
		for id := range leases {
			c.start(whole(id, time.Second), epoch)
		}
		type proposal struct {
			ids               []int
			proposed, applied time.Time
		}
		var log []proposal
		var last time.Time // when the last proposal is applied
		var slowest time.Duration
		for now := after(1); ; {
			if ids, _ := c.expired(now, leasesPerRevoke); len(ids) > 0 {
				last = now.Add(max(test.commit, last.Sub(now)) + time.Duration(len(ids))*test.perLease)
				log, slowest = append(log, proposal{ids, now, last}), max(slowest, last.Sub(now))
				continue
			}
			if len(log) == 0 {
				break
			}
			now = log[0].applied
			c.decided(log[0].ids, 1, log[0].proposed, now, false)
			log = log[1:]
		}
		if rate := leases / last.Sub(after(1)).Seconds(); len(c.schedule.timers) > 0 || rate < minRate || slowest > maxRoundTrip {
			t.Errorf("%s: %.0f leases expire per second with round trips of up to %v, and %d remain; want at least %d, at most %v, and none",
				test.name, rate, slowest, len(c.schedule.timers), minRate, maxRoundTrip)
		}
	}
}

func TestCheckpointScanContinuesAtNextTick(t *testing.T) {
	t.Parallel()
	var l lessor
	l.setup(time.Second, time.Minute)
	l.follow(true, 1, epoch)
	for id := range int64(leasesPerScan) {
		l.start(whole(id, time.Minute), epoch) // too short for checkpoints
	}
	l.start(whole[int64](-1, time.Hour), epoch)
	for _, now := range []time.Time{after(70), after(140)} {
		for want := range 2 {
			if record, _ := l.due(now); len(record) != want {
				t.Fatalf("tick %d checkpoints %d leases, want %d", want, len(record), want)
			}
		}
	}
}

func TestExpiryClockLoadsMorePagesWithEachTick(t *testing.T) {
	t.Parallel()
	var c expiryClock[int, struct{}]
	var table rows[int]
	for i := range 48 * expiryPage {
		table = append(table, whole(i+1, time.Second))
	}
	c.follow(true, 1, epoch)
	for _, pages := range []int{1, 3, 7, 15, 31, 47, 48} {
		must(t, c.load(table.page(false)))
		if len(c.timers) != pages*expiryPage {
			t.Fatalf("%d timers are loaded, want %d pages", len(c.timers), pages)
		}
	}
}

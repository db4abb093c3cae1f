package audit

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func refusal(class CallerClass, key, user string) Event {
	return Event{Action: "authenticate", User: user, Outcome: "authentication failed", Source: Source{class, key}}
}

// counted returns the number of refusals that events stand for.
func counted(t *testing.T, events []Event) (n uint64) {
	t.Helper()
	for _, e := range events {
		count := uint64(1)
		if _, rest, ok := strings.Cut(e.Subject, "(summary of "); ok {
			if _, err := fmt.Sscan(rest, &count); err != nil {
				t.Fatal(e.Subject, err)
			}
		}
		if e.isRefusal() {
			n += count
		}
	}
	return n
}

func TestRefusalsAreSummarized(t *testing.T) {
	testkit.ParallelWithFakeClock(t)
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		r := f.open(t, func(o *Options) { o.Now = time.Now })
		for i := range 1000 {
			r.Note(refusal(Unverified, "flood", fmt.Sprint("user", i)))
		}
		r.Note(refusal(Unverified, "other", "ann"))
		<-time.After(firstSummary + sweepEvery)
		synctest.Wait()
		all, _ := f.read(t)
		if len(all) != sourceBurst+2 || all[sourceBurst].User != "ann" || all[sourceBurst+1].User != "user999" || counted(t, all) != 1001 {
			t.Fatalf("%d events for %d refusals, ending with %+v", len(all), counted(t, all), all[len(all)-1])
		}
		if s := r.Refusals(); s.Total != 1001 || s.Summarized != 1000-sourceBurst {
			t.Errorf("%+v", s)
		}
		<-time.After(sourceExpiry)
		synctest.Wait()
		r.Note(refusal(Unverified, "flood", "bob"))
		for range 100 {
			r.Note(refusal(Verified, "late", ""))
		}
		if err := r.Close(); err != nil {
			t.Fatal(err)
		}
		if all, _ = f.read(t); all[sourceBurst+2].User != "bob" || all[sourceBurst+2].Subject != "" || counted(t, all) != 1102 {
			t.Errorf("after a pause and Close: %d refusals, %+v", counted(t, all), all[sourceBurst+2])
		}
	})
}

// flood simulates one refusal per step. It returns the events that the limiter lets through.
func flood(l *refusalLimiter, now *time.Time, steps int, step time.Duration, next func(i int) Event) (written []Event) {
	for i := range steps {
		*now = now.Add(step)
		if e := next(i); l.admit(&e, *now) {
			written = append(written, e)
		}
		written = append(written, l.sweep(*now, i == steps-1)...)
	}
	return written
}

func TestOneSourceWritesOneEventPerHour(t *testing.T) {
	t.Parallel()
	l, now := &refusalLimiter{Limit: DefaultRefusalBytes}, time.Unix(1e9, 0)
	const steps = 3 * 24 * 60
	written := flood(l, &now, steps, time.Minute, func(i int) Event { return refusal(Unverified, "one", fmt.Sprint(i)) })
	if len(written) > sourceBurst+10+3*24 || counted(t, written) != steps {
		t.Errorf("%d events for %d of %d refusals", len(written), counted(t, written), steps)
	}
}

// TestLongFloodLeavesRoom checks a flood of 200 days in which every refusal has a new source.
func TestLongFloodLeavesRoom(t *testing.T) {
	t.Parallel()
	l, now := &refusalLimiter{Limit: 16 << 20}, time.Unix(1e9, 0)
	const steps = 200 * 24 * 2
	name := strings.Repeat("n", 4096)
	written := flood(l, &now, steps, 30*time.Minute, func(i int) Event { return refusal(CallerClass(i%2), fmt.Sprint(i), name) })
	if l.reserved > l.Limit*5/8 || counted(t, written) != steps {
		t.Errorf("%d bytes of %d for %d of %d refusals", l.reserved, l.Limit, counted(t, written), steps)
	}
	if e := refusal(Verified, "ann", "ann"); !l.admit(&e, now) {
		t.Error("the flood suppressed the refusal of a verified caller")
	}
}

func TestSourcesAreBounded(t *testing.T) {
	t.Parallel()
	l, now := &refusalLimiter{Limit: DefaultRefusalBytes}, time.Unix(1e9, 0)
	for i := range 10 * maxSources {
		e := refusal(Unverified, fmt.Sprint(i), strings.Repeat("n", 500))
		l.admit(&e, now)
	}
	if n := len(l.groups[Unverified].sources); n != maxSources || l.reserved > budgetBurst {
		t.Errorf("%d sources, %d bytes", n, l.reserved)
	}
	if e := refusal(Presented, "0", ""); !l.admit(&e, now) {
		t.Error("the flood suppressed a rejected certificate")
	}
}

// TestFloodEvictsNothing writes the same administrative events with and without a flood that varies
// everything, and restarts the member in between.
func TestFloodEvictsNothing(t *testing.T) {
	t.Parallel()
	const limit = 512 << 10
	run := func(perEvent int) (kept []string, refusals int) {
		f := newFixture(t)
		now := make(chan time.Time, 1) // the writer also reads the clock
		now <- f.now
		advance := func(d time.Duration) time.Time { at := (<-now).Add(d); now <- at; return at }
		options := func(o *Options) {
			o.SegmentBytes, o.KeepBytes, o.RefusalBytes = 300<<10, 1500<<10, limit
			o.Now = func() time.Time { return advance(0) }
		}
		r := f.open(t, options)
		for i := range 60 {
			for j := range perEvent {
				r.Note(refusal(CallerClass(j%3), fmt.Sprint(i, j), strings.Repeat("\x01", 1000)))
			}
			advance(10 * 24 * time.Hour)
			r.sweep()
			commit(t, r, fmt.Sprintf("%d %s", i, strings.Repeat("a", 41<<10)))
			if used := r.Refusals().Bytes; used > limit {
				t.Fatalf("refusals occupy %d bytes", used)
			}
			if i%25 == 24 {
				if err := r.Close(); err != nil {
					t.Fatal(err)
				}
				r = f.open(t, options)
			}
		}
		if err := r.Close(); err != nil {
			t.Fatal(err)
		}
		all, _ := f.read(t)
		for _, e := range all {
			if e.isRefusal() {
				refusals += len(e.User) * len(`\u0001`)
			} else {
				kept = append(kept, strings.Fields(e.Subject)[0])
			}
		}
		return kept, refusals
	}
	quiet, _ := run(0)
	flooded, size := run(30)
	// Refusals can fill preallocated space, in which case the log keeps more than without a flood.
	if len(quiet) == 60 || len(flooded) == 60 || !slices.Contains(flooded, quiet[0]) || size > limit || size < limit/2 {
		t.Errorf("kept %v without a flood, and %v with %d bytes of refusals", quiet, flooded, size)
	}
}

func TestRefusalBytesMatchTheFile(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	r := f.open(t, nil)
	start, _ := r.newest()
	for i := range 9 {
		grown := r.Grown()
		r.Note(refusal(Unverified, "", strings.Repeat("n", i)))
		<-grown
	}
	end, _ := r.newest()
	for range 3 {
		if got := r.Refusals().Bytes; got != end.EndOffset-start.EndOffset {
			t.Errorf("%d bytes were counted, and %d were written", got, end.EndOffset-start.EndOffset)
		}
		if err := r.Close(); err != nil {
			t.Fatal(err)
		}
		r = f.open(t, nil)
	}
	if err := r.Close(); err != nil {
		t.Fatal(err)
	}
}

func TestHost(t *testing.T) {
	t.Parallel()
	for remote, want := range map[string]string{
		"10.0.0.1:5": "10.0.0.1", "[::ffff:10.0.0.1]:5": "10.0.0.1", "[2001:db8::1:2]:5": "2001:db8::/64", "[fe80::1%eth0]:5": "fe80::/64", "@": "", "": "",
	} {
		if got := Host(remote); got != want {
			t.Errorf("Host(%q) = %q, want %q", remote, got, want)
		}
	}
}

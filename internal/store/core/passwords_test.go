package core

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/store/storage"
)

// oneSlot returns passwords with a single slot, in which the client "flood" is a suspect.
func oneSlot(t *testing.T) *passwords {
	p, err := newPasswords(0)
	must(t, err)
	p.slots = 1
	for i := range freeFailures {
		p.note(loginSource{"flood", "1"}, fmt.Sprint(i), false, time.Now())
	}
	return p
}

func TestLoginsTakeTurns(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := oneSlot(t)
		first, err := p.enter(t.Context(), loginSource{})
		must(t, err)
		var order []string
		for _, from := range []loginSource{{"flood", "1"}, {"flood", "1"}, {"flood", "2"}, {"busy", "1"}, {"busy", "1"}, {"busy", "1"}, {"good", "1"}} {
			go func() {
				turn, err := p.enter(t.Context(), from)
				if err != nil {
					t.Error(err)
					return
				}
				order = append(order, from.client+from.remote)
				p.leave(turn, 0)
			}()
			synctest.Wait()
		}
		p.leave(first, 0)
		synctest.Wait()
		if got := strings.Join(order, " "); got != "busy1 good1 busy1 busy1 flood2 flood1 flood1" || len(p.lanes) != 0 {
			t.Errorf("served %s, and %d lanes remain", got, len(p.lanes))
		}
	})
}

func TestSuspectsUseAFifthOfASlot(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const hashTime = 100 * time.Millisecond
		p := oneSlot(t)
		ctx, cancel := context.WithTimeout(t.Context(), 100*hashTime-1)
		defer cancel()
		var hashes atomic.Int64
		for range 200 {
			go func() {
				if turn, err := p.enter(ctx, loginSource{"flood", "1"}); err == nil {
					hashes.Add(1)
					<-time.After(hashTime)
					p.leave(turn, hashTime)
				}
			}()
		}
		<-time.After(2 * hashTime)
		start := time.Now()
		turn, err := p.enter(ctx, loginSource{"good", "1"})
		if must(t, err); time.Since(start) != 0 || hashes.Load() != 1 {
			t.Errorf("a good login waited for %v and %d hashes", time.Since(start), hashes.Load())
		}
		p.leave(turn, 0)
		<-time.After(200 * hashTime)
		synctest.Wait()
		if hashes.Load() != 20 || p.busy != 0 || p.suspects != 0 || len(p.lanes) != 0 {
			t.Errorf("%d hashes; afterwards %d busy slots, %d suspects and %d lanes", hashes.Load(), p.busy, p.suspects, len(p.lanes))
		}
	})
}

// TestLoginsThatWaitAreBounded checks that a full queue rejects the flood and admits other clients.
func TestLoginsThatWaitAreBounded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := oneSlot(t)
		first, err := p.enter(t.Context(), loginSource{})
		must(t, err)
		ctx, giveUp := context.WithCancel(t.Context())
		var shed atomic.Int64
		for range waitersPerSlot + 10 {
			go func() {
				if _, err := p.enter(ctx, loginSource{"flood", "1"}); errors.Is(err, fault.ErrTooManyRequests) {
					shed.Add(1)
				}
			}()
		}
		synctest.Wait()
		good := make(chan error)
		for _, from := range []loginSource{{"good", "1"}, {"flood", "2"}} {
			go func() {
				turn, err := p.enter(t.Context(), from)
				if err == nil {
					p.leave(turn, 0)
				}
				good <- err
			}()
		}
		synctest.Wait()
		if shed.Load() != 12 || len(p.waiting) != waitersPerSlot {
			t.Errorf("%d logins were rejected, and %d wait", shed.Load(), len(p.waiting))
		}
		giveUp()
		synctest.Wait()
		p.leave(first, 0)
		must(t, errors.Join(<-good, <-good))
	})
}

func TestGuessesDoNotLockTheUserOut(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	m.auth(map[string]storage.Span{"alice": span("a", "b")})
	for i := range freeFailures + 3 { // a new port or IPv6 interface ID is not a new client
		_, err := m.Logins.Authenticate(WithRemote(m.ctx, fmt.Sprintf("[2001:db8::%d]:%[1]d", i+1)), m.anon, "alice", "guess")
		if i < freeFailures {
			want(t, err, ErrAuthFailed)
		} else {
			want(t, err, fault.ErrTooManyRequests)
		}
	}
	_, err := m.Logins.Authenticate(WithRemote(m.ctx, "192.0.2.1:1"), m.anon, "alice", "pw-alice")
	must(t, err)
	_, err = m.Logins.Authenticate(WithRemote(m.ctx, "[2001:db8::1]:1"), m.anon, "alice", "pw-alice")
	want(t, err, fault.ErrTooManyRequests)
	m.audit.mu.Lock()
	defer m.audit.mu.Unlock()
	if !slices.ContainsFunc(m.audit.events, func(e audit.Event) bool {
		return e.Subject == "from [2001:db8::2]:2" && e.Source == audit.Source{Key: "2001:db8::/64 anonymous"}
	}) {
		t.Errorf("no event names the source: %+v", m.audit.events)
	}
}

func TestRetriesDoNotLockOutTheSameHost(t *testing.T) {
	t.Parallel()
	p, now := oneSlot(t), time.Now()
	for range 3 { // twenty connections retry in every backoff period
		for i := range 20 {
			if from := (loginSource{"host", fmt.Sprint(i)}); p.allowed(from, "root", now) {
				p.note(from, "root", false, now)
			}
		}
		now = now.Add(firstBackoff)
	}
	if now = now.Add(-firstBackoff); p.allowed(loginSource{"host", "0"}, "root", now) || !p.allowed(loginSource{"host", "good"}, "root", now) {
		t.Error("want a backoff for the connections that retry, and none for a new connection")
	}
}

func TestFullFailureTableKeepsThrottling(t *testing.T) {
	t.Parallel()
	p, from, now := oneSlot(t), loginSource{"guesser", "1"}, time.Now()
	for round := range 2 {
		for i := range maxTrackedFailures {
			p.note(from, fmt.Sprint(round, " ", i), false, now)
		}
		for range freeFailures - round*freeFailures {
			p.note(from, "root", false, now)
		}
		if p.allowed(from, "root", now) || len(p.failures) > maxTrackedFailures {
			t.Fatalf("round %d: guesses are allowed, or the table has %d entries", round, len(p.failures))
		}
	}
	if p.forget(now.Add(failureRetention + time.Second)); len(p.failures) != 0 {
		t.Errorf("%d entries remain", len(p.failures))
	}
}

func TestRetryLoopsAreSlowedDown(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d, attempts := &refusalDelay{enabled: true}, 0
		for start := time.Now(); time.Since(start) < 5*delayWindow && attempts < 1000; attempts++ {
			d.hold(t.Context())
		}
		if attempts != 5*(promptBad+1) {
			t.Errorf("%d attempts in five windows", attempts)
		}
		start := time.Now()
		for range promptDenials {
			d.count(t.Context(), denial{user: "ann"}, promptDenials)
			d.count(t.Context(), denial{user: "bob"}, promptDenials)
		}
		if d.count(t.Context(), denial{user: "ann"}, promptDenials); time.Since(start) != delayWindow {
			t.Errorf("the denials of two users took %v, want one window", time.Since(start))
		}
	})
}

// A control character takes six bytes in the audit log, whose budget for failed logins is shared.
func TestFailedLoginIsShort(t *testing.T) {
	t.Parallel()
	log := new(recorder)
	trail := auditTrail{common: &common{clock: time.Now}, audit: log}
	trail.noteLogin(loginSource{"flood", "1"}, strings.Repeat("\x01", 5000), ErrAuthFailed)
	if got, want := log.events[0].User, strings.Repeat("\x01", 256)+"… (5000 bytes)"; got != want {
		t.Errorf("the user has %d bytes, want %d", len(got), len(want))
	}
}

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
	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/store/storage"
)

// withSuspect returns passwords in which the client "flood" is a suspect.
func withSuspect(t *testing.T) *passwords {
	p, err := newPasswords(0)
	must(t, err)
	for i := range freeFailures {
		p.note(loginSource{"flood", "1"}, fmt.Sprint(i), false, time.Now())
	}
	return p
}

// enterQueue waits until a login has a turn in q.
func enterQueue(ctx context.Context, p *passwords, q *turns.Queue, from loginSource) (*turns.Work, error) {
	work := turns.Begin(turns.Caller{Queue: q})
	return work, p.enter(ctx, work, from, p.cost)
}

func TestCleanLoginsDoNotWaitBehindFailedLogins(t *testing.T) {
	t.Parallel()
	for _, clean := range []loginSource{{"good", "1"}, {"flood", "new"}} {
		synctest.Test(t, func(t *testing.T) {
			p, q := withSuspect(t), turns.NewQueue(1, nil)
			var failed []loginSource
			for i := range 20 {
				failed = append(failed, loginSource{"flood", fmt.Sprint(i)}, loginSource{fmt.Sprint("guesser", i), "1"})
			}
			for _, from := range failed {
				p.note(from, "root", false, time.Now())
			}
			first, err := enterQueue(t.Context(), p, q, failed[0])
			must(t, err)
			var order []loginSource
			for _, from := range append(failed, clean) {
				go func() {
					work, err := enterQueue(t.Context(), p, q, from)
					if order = append(order, from); err != nil {
						t.Error(err)
					}
					p.leave(work, 0, true)
				}()
				synctest.Wait()
			}
			p.leave(first, 0, true)
			synctest.Wait()
			if i := slices.Index(order, clean); i < 0 || i > 3 || len(order) != len(failed)+1 || len(p.waiting) != 0 {
				t.Errorf("%v is login %d of %d, and %d wait; want it among the first four of all", clean, i+1, len(order), len(p.waiting))
			}
		})
	}
}

// The guesses all join the queue before the client has become a suspect.
func TestSuspectsUseAFifthOfASlot(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const hashTime = 50 * time.Millisecond
		p, q, from := withSuspect(t), turns.NewQueue(1, nil), loginSource{"guesser", "1"}
		ctx, cancel := context.WithTimeout(t.Context(), (freeFailures+100)*hashTime-1)
		defer cancel()
		var hashes atomic.Int64
		for range 200 {
			go func() {
				if work, err := enterQueue(ctx, p, q, from); err == nil {
					hashes.Add(1)
					<-time.After(hashTime)
					p.note(from, "root", false, time.Now())
					p.leave(work, hashTime, false)
				}
			}()
		}
		<-time.After((freeFailures + 2) * hashTime)
		start := time.Now()
		work, err := enterQueue(ctx, p, q, loginSource{"good", "1"})
		if must(t, err); time.Since(start) != 0 || hashes.Load() != freeFailures+1 {
			t.Errorf("a good login waited for %v and %d hashes, want no wait and %d hashes", time.Since(start), hashes.Load(), freeFailures+1)
		}
		p.leave(work, 0, true)
		<-time.After(200 * hashTime)
		if s := q.Stats(); hashes.Load() != freeFailures+20 || s.Running+s.Waiting != 0 {
			t.Errorf("%d hashes, and afterward %+v; want %d and an empty queue", hashes.Load(), s, freeFailures+20)
		}
	})
}

// TestLoginsThatWaitAreBounded checks that a full queue rejects the flood and admits other clients.
func TestLoginsThatWaitAreBounded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p, q := withSuspect(t), turns.NewQueue(1, nil)
		first, err := enterQueue(t.Context(), p, q, loginSource{})
		must(t, err)
		ctx, giveUp := context.WithCancel(t.Context())
		var shed atomic.Int64
		for range waitersPerSlot + 10 {
			go func() {
				if _, err := enterQueue(ctx, p, q, loginSource{"flood", "1"}); errors.Is(err, fault.ErrTooManyRequests) {
					shed.Add(1)
				}
			}()
		}
		synctest.Wait()
		good := make(chan error)
		for _, from := range []loginSource{{"good", "1"}, {"flood", "2"}} {
			go func() {
				work, err := enterQueue(t.Context(), p, q, from)
				p.leave(work, 0, true)
				good <- err
			}()
		}
		synctest.Wait()
		if waiting := q.Stats().Waiting; shed.Load() != 10 || waiting != waitersPerSlot+2 {
			t.Errorf("%d logins were rejected and %d wait, want 10 and %d", shed.Load(), waiting, waitersPerSlot+2)
		}
		giveUp()
		synctest.Wait()
		p.leave(first, 0, true)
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
	p, now := withSuspect(t), time.Now()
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
	p, from, now := withSuspect(t), loginSource{"guesser", "1"}, time.Now()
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

package core

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/crypto/bcrypt"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
)

// errPasswordTooLong is returned for a password that exceeds bcrypt's limit.
var errPasswordTooLong = fault.New(fault.Invalid, "password is longer than 72 bytes")

const (
	freeFailures       = 5                      // failed attempts per user before throttling starts
	firstBackoff       = 200 * time.Millisecond // initial delay, doubled after each further failure
	maxBackoff         = 5 * time.Second
	failureRetention   = 10 * time.Minute
	maxTrackedFailures = 10_000 // maximum number of tracked user names
	waitersPerSlot     = 1024   // at bcrypt's default cost, the last waiter waits about a minute
)

// passwords hashes and verifies passwords with limited concurrency, because bcrypt is deliberately
// slow and must not occupy every CPU.
type passwords struct {
	cost  int
	slots chan struct{}
	queue atomic.Int64 // number of callers waiting for a slot
	dummy []byte       // hash used for unknown users, so that the response takes equally long

	mu       sync.Mutex
	failures map[string]failure
}

type failure struct {
	count int
	last  time.Time
}

// newPasswords returns an error if cost is outside bcrypt's range. A cost of 0 selects bcrypt's
// default.
func newPasswords(cost int) (*passwords, error) {
	if cost == 0 {
		cost = bcrypt.DefaultCost
	}
	if cost < bcrypt.MinCost || cost > bcrypt.MaxCost {
		return nil, errors.New("core: bcrypt cost is out of range")
	}
	p := &passwords{cost: cost, slots: make(chan struct{}, max(1, runtime.GOMAXPROCS(0)/2)), failures: map[string]failure{}}
	// A well-formed hash is sufficient. Computing a real hash would slow down every start.
	p.dummy = fmt.Appendf(nil, "$2a$%02d$%s", cost, strings.Repeat(".", 53))
	return p, nil
}

// enter waits for a free slot. It fails if too many callers are already waiting, because each
// waiter holds the memory of a request.
func (p *passwords) enter(ctx context.Context) error {
	defer p.queue.Add(-1)
	if p.queue.Add(1) > int64(waitersPerSlot*cap(p.slots)) {
		return ErrTooManyRequests
	}
	select {
	case p.slots <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (p *passwords) leave() { <-p.slots }

func (p *passwords) hash(ctx context.Context, password string) ([]byte, error) {
	if err := p.enter(ctx); err != nil {
		return nil, err
	}
	defer p.leave()
	hash, err := bcrypt.GenerateFromPassword([]byte(password), p.cost)
	if errors.Is(err, bcrypt.ErrPasswordTooLong) {
		return nil, errPasswordTooLong
	}
	return hash, err
}

// matches compares a password with its hash. A nil hash takes the same time and never matches. The
// caller must hold a slot.
func (p *passwords) matches(hash []byte, password string) bool {
	against := hash
	if len(against) == 0 {
		against = p.dummy
	}
	return bcrypt.CompareHashAndPassword(against, []byte(password)) == nil && len(hash) > 0
}

// allowed reports whether a login attempt for name is currently allowed.
func (p *passwords) allowed(name string, now time.Time) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	f := p.failures[name]
	if f.count < freeFailures {
		return true
	}
	delay := wait.Backoff{First: firstBackoff, Limit: maxBackoff}.Delay(f.count - freeFailures)
	return now.Sub(f.last) >= delay
}

func (p *passwords) note(name string, good bool, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if good {
		delete(p.failures, name)
		return
	}
	if len(p.failures) >= maxTrackedFailures {
		p.forgetLocked(now)
		if len(p.failures) >= maxTrackedFailures {
			return
		}
	}
	p.failures[name] = failure{count: p.failures[name].count + 1, last: now}
}

func (p *passwords) forgetLocked(now time.Time) {
	for name, f := range p.failures {
		if now.Sub(f.last) > failureRetention {
			delete(p.failures, name)
		}
	}
}

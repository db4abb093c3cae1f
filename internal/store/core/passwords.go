package core

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync"
	"time"

	"golang.org/x/crypto/bcrypt"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/base/wait"
)

// errPasswordTooLong is returned for a password that exceeds bcrypt's limit.
var errPasswordTooLong = fault.New(fault.Invalid, "password is longer than 72 bytes")

const (
	freeFailures       = 5                      // failed attempts before throttling starts
	firstBackoff       = 200 * time.Millisecond // initial delay, doubled after each further failure
	maxBackoff         = 5 * time.Second
	failureRetention   = 10 * time.Minute
	maxTrackedFailures = 30_000 // entries in passwords.failures
)

// passwords hashes and verifies passwords. bcrypt is deliberately slow, so hashes take turns; see
// passwords_queue.go.
type passwords struct {
	cost  int
	dummy []byte // hash used for unknown users, so that the response takes equally long

	mu       sync.Mutex
	failures map[failureKey]failure
	waiting  map[loginSource]int // logins that wait for a turn
	waiters  int                 // sum of waiting

	hashTimes [bcrypt.MaxCost + 1]hashTime // by cost
}

// failureKey identifies a client, one of its connections, or its attempts for one user. Failures are
// never counted for a user alone, because any client could then lock that user out.
type failureKey struct {
	client, connection string
	user               [sha256.Size]byte // user names have no length limit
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
	p := &passwords{cost: cost, failures: map[failureKey]failure{}, waiting: map[loginSource]int{}}
	// A well-formed hash is sufficient. Computing a real hash would slow down every start.
	p.dummy = fmt.Appendf(nil, "$2a$%02d$%s", cost, strings.Repeat(".", 53))
	return p, nil
}

// hash computes the hash of a new password as work, and ends that work.
func (p *passwords) hash(ctx context.Context, work *turns.Work, password string) ([]byte, error) {
	defer work.End()
	if err := work.Take(ctx); err != nil {
		return nil, err
	}
	hash, err := bcrypt.GenerateFromPassword([]byte(password), p.cost)
	if errors.Is(err, bcrypt.ErrPasswordTooLong) {
		return nil, errPasswordTooLong
	}
	return hash, err
}

// matches compares a password with its hash. A nil hash takes the same time and never matches. The
// caller must have a turn.
func (p *passwords) matches(hash []byte, password string) bool {
	start := time.Now()
	err := bcrypt.CompareHashAndPassword(p.orDummy(hash), []byte(password))
	p.noteHash(p.costOf(hash), start)
	return err == nil && len(hash) > 0
}

// costOf returns the bcrypt cost of a comparison with hash. It returns 0 for a malformed hash, which
// fails at once.
func (p *passwords) costOf(hash []byte) int {
	cost, err := bcrypt.Cost(p.orDummy(hash))
	if err != nil {
		return 0
	}
	return cost
}

func (p *passwords) orDummy(hash []byte) []byte {
	if len(hash) == 0 {
		return p.dummy
	}
	return hash
}

// allowed reports whether a client may currently attempt to log in as name. The first attempts of
// connections have their own backoff, so that a program that retries a wrong password does not lock
// out the other programs on its host.
func (p *passwords) allowed(from loginSource, name string, now time.Time) bool {
	key, first := from.userKeys(name)
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.failures[from.connectionKey()].count == 0 {
		key = first
	}
	f := p.failures[key]
	if f.count < freeFailures || now.Sub(f.last) >= (wait.Backoff{First: firstBackoff, Limit: maxBackoff}).Delay(f.count-freeFailures) {
		return true
	}
	if key == first {
		p.countLocked(from.connectionKey(), now)
	}
	return false
}

// note records the result of a login. A success does not clear the failures of the client as a
// whole, because an attacker may have an account.
func (p *passwords) note(from loginSource, name string, good bool, now time.Time) {
	user, first := from.userKeys(name)
	p.mu.Lock()
	defer p.mu.Unlock()
	if good {
		delete(p.failures, user)
		delete(p.failures, first)
		return
	}
	if p.failures[from.connectionKey()].count == 0 {
		p.countLocked(first, now)
	}
	for _, key := range [...]failureKey{user, from.clientKey(), from.connectionKey()} {
		p.countLocked(key, now)
	}
}

func (p *passwords) countLocked(key failureKey, now time.Time) {
	f, known := p.failures[key]
	if !known && len(p.failures) >= maxTrackedFailures {
		p.evictLocked()
	}
	p.failures[key] = failure{count: f.count + 1, last: now}
}

// evictLocked removes the entry with the fewest failures from a sample, so that filling the table
// does not end the throttling of a guessed user.
func (p *passwords) evictLocked() {
	var fewest failureKey
	sampled := 0
	for key, f := range p.failures {
		if sampled == 0 || f.count < p.failures[fewest].count {
			fewest = key
		}
		if sampled++; sampled == 16 {
			break
		}
	}
	delete(p.failures, fewest)
}

// forget removes the failures that are older than failureRetention.
func (p *passwords) forget(now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.failures, func(_ failureKey, f failure) bool { return now.Sub(f.last) > failureRetention })
}

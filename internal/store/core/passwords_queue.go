package core

import (
	"cmp"
	"context"
	"crypto/sha256"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/security/policy"
)

// Password hashes run in a fixed number of slots. A free slot goes to the client with the fewest
// recent failures, and clients with equally many take turns. The connections of one client are
// served in the same way. A client with freeFailures or more failures is a suspect. A slot in which
// a suspect has failed is closed to suspects for restFactor times the duration of the hash, so
// suspects cannot waste more than a fifth of the slots' time.
const (
	restFactor     = 4
	waitersPerSlot = 1024 // each waiter holds the memory of a request
)

type remoteKey struct{}

// WithRemote returns a context that carries the client's address, as HOST:PORT, for the queues of
// logins and writes. Clients without an address share one place in a queue.
func WithRemote(ctx context.Context, remote string) context.Context {
	return context.WithValue(ctx, remoteKey{}, remote)
}

// loginSource identifies where a login came from.
type loginSource struct {
	client string // the host, and the name in its certificate
	remote string // the address of the connection
}

func loginSourceOf(ctx context.Context, who policy.Principal) loginSource {
	remote, _ := ctx.Value(remoteKey{}).(string)
	return loginSource{client: audit.Host(remote) + " " + who.Name(), remote: remote}
}

func (s loginSource) clientKey() failureKey { return failureKey{client: s.client} }

func (s loginSource) connectionKey() failureKey {
	return failureKey{client: s.client, connection: "from " + s.remote}
}

// userKeys returns the keys for all attempts of the client to log in as name, and for those attempts
// whose connection had not failed before.
func (s loginSource) userKeys(name string) (all, first failureKey) {
	user := sha256.Sum256([]byte(name))
	return failureKey{client: s.client, user: user}, failureKey{client: s.client, connection: "new", user: user}
}

// hashQueue is the part of passwords that assigns slots. It is protected by passwords.mu.
type hashQueue struct {
	slots    int
	busy     int // slots in use
	suspects int // slots that suspects are using or that are closed to suspects

	waiting []*hashTurn          // oldest first
	lanes   map[failureKey]*lane // the clients and connections that have waiters
	served  uint64               // number of waiters that have received a slot
}

// lane is the place of a client or connection in the queue.
type lane struct {
	key      failureKey
	waiters  int
	failures int    // result of failuresLocked; valid only in dispatchLocked
	since    uint64 // value of hashQueue.served when the lane was created or last served
}

// hashTurn is a caller that waits for a slot or holds a slot.
type hashTurn struct {
	lanes   [2]*lane   // client and connection
	ready   chan error // capacity 1; receives nil when the caller holds a slot
	suspect bool
}

// enter waits for a slot. The caller must pass the result to leave.
func (p *passwords) enter(ctx context.Context, from loginSource) (*hashTurn, error) {
	t := &hashTurn{ready: make(chan error, 1)}
	p.mu.Lock()
	for i, key := range [...]failureKey{from.clientKey(), from.connectionKey()} {
		if p.lanes[key] == nil {
			p.lanes[key] = &lane{key: key, since: p.served}
		}
		t.lanes[i] = p.lanes[key]
		t.lanes[i].waiters++
	}
	p.waiting = append(p.waiting, t)
	// While a slot is free, all other waiters are suspects that may not use it.
	if p.busy < p.slots && p.mayStartLocked(t) {
		p.startLocked(len(p.waiting) - 1)
	} else if len(p.waiting) > waitersPerSlot*p.slots {
		p.shedLocked()
	}
	p.mu.Unlock()
	select {
	case err := <-t.ready:
		return t, err
	case <-ctx.Done():
	}
	p.mu.Lock()
	i := slices.Index(p.waiting, t)
	if i >= 0 {
		p.removeLocked(i)
	}
	p.mu.Unlock()
	if i < 0 && <-t.ready == nil {
		p.leave(t, 0)
	}
	return nil, ctx.Err()
}

// leave frees the slot of t. wasted is the time that was spent on a wrong password.
func (p *passwords) leave(t *hashTurn, wasted time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.busy--
	switch {
	case t.suspect && wasted > 0:
		time.AfterFunc(restFactor*wasted, func() {
			p.mu.Lock()
			defer p.mu.Unlock()
			p.suspects--
			p.dispatchLocked()
		})
	case t.suspect:
		p.suspects--
	}
	p.dispatchLocked()
}

// failuresLocked returns the recent failures of a lane, up to freeFailures.
func (p *passwords) failuresLocked(l *lane) int { return min(p.failures[l.key].count, freeFailures) }

func (p *passwords) mayStartLocked(t *hashTurn) bool {
	return p.suspects < p.slots || p.failuresLocked(t.lanes[0]) < freeFailures
}

// dispatchLocked assigns the free slots.
func (p *passwords) dispatchLocked() {
	for p.busy < p.slots && len(p.waiting) > 0 {
		for _, l := range p.lanes {
			l.failures = p.failuresLocked(l)
		}
		next := 0
		for i, t := range p.waiting {
			if p.precedesLocked(t, p.waiting[next]) {
				next = i
			}
		}
		if !p.mayStartLocked(p.waiting[next]) {
			return
		}
		p.startLocked(next)
	}
}

func (p *passwords) precedesLocked(a, b *hashTurn) bool {
	for i, l := range a.lanes {
		if other := b.lanes[i]; l != other {
			return cmp.Or(cmp.Compare(l.failures, other.failures), cmp.Compare(l.since, other.since)) < 0
		}
	}
	return false
}

func (p *passwords) startLocked(i int) {
	t := p.removeLocked(i)
	p.busy, p.served = p.busy+1, p.served+1
	t.lanes[0].since, t.lanes[1].since = p.served, p.served
	if t.suspect = p.failuresLocked(t.lanes[0]) >= freeFailures; t.suspect {
		p.suspects++
	}
	t.ready <- nil
}

// shedLocked rejects one waiter of a full queue: the newest waiter of the busiest connection of the
// busiest client. A flood therefore displaces only its own requests.
func (p *passwords) shedLocked() {
	victim := 0
	for i, t := range p.waiting {
		v := p.waiting[victim]
		if cmp.Or(cmp.Compare(t.lanes[0].waiters, v.lanes[0].waiters), cmp.Compare(t.lanes[1].waiters, v.lanes[1].waiters)) >= 0 {
			victim = i
		}
	}
	p.removeLocked(victim).ready <- fault.ErrTooManyRequests
}

func (p *passwords) removeLocked(i int) *hashTurn {
	t := p.waiting[i]
	p.waiting = slices.Delete(p.waiting, i, i+1)
	for _, l := range t.lanes {
		if l.waiters--; l.waiters == 0 {
			delete(p.lanes, l.key)
		}
	}
	return t
}

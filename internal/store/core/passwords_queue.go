package core

import (
	"context"
	"crypto/sha256"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/security/policy"
)

// Password hashes take turns with other expensive work. Their callers are not authenticated, so all
// logins together count as only three clients: those of clients without recent failures, those of
// suspects, which have freeFailures or more, and the rest. Suspects share half of the slots. After a
// wrong password, their slot rests for restFactor times the duration of the hash.
//
// Under overload, a fourth client has the logins that will probably end too late for their programs.
// They share one slot, which rests after every hash. They are not refused, because a fleet on a slow
// network may consist only of such clients.
const (
	restFactor     = 4
	lateRestFactor = 9
	waitersPerSlot = 1024 // each waiter holds the memory of a request

	// forecastTime is how long the duration of a hash predicts the next. Without this limit, one hash
	// that a stall has prolonged would keep all later logins from their turn.
	forecastTime = time.Second

	// A program needs about as many round trips to receive and use its token as it has needed to
	// connect and to send its login. On a busy host, they take longer than the hash and vary widely,
	// so a login is late unless setupFactor times as much time is left. A connection that is older than
	// setupTime was not opened for its login.
	setupFactor = 3
	setupTime   = 10 * time.Second

	lateLogins    = "\x00logins that are late"
	cleanLogins   = "\x00logins"
	failedLogins  = "\x00logins after failures"
	suspectLogins = "\x00logins of suspects"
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

// hashTime is the duration of the latest hash of one bcrypt cost.
type hashTime struct {
	took  time.Duration
	ended time.Time
}

// enter waits until a login has a turn as work, and enough time for a hash of the given cost. The
// caller must then call leave.
func (p *passwords) enter(ctx context.Context, work *turns.Work, from loginSource, cost int) error {
	queue := work.Caller.Queue
	if !p.admit(from, queue.Slots()) {
		return fault.ErrTooManyRequests
	}
	defer p.endWait(from)

	setup := time.Since(work.Caller.Connected())
	if setup > setupTime {
		setup = 0
	}
	place := func() turns.Caller {
		return p.place(queue, from, setup > 0 && p.tooLate(ctx, cost, setupFactor*setup))
	}

	for {
		work.Caller = place()
		if err := work.Take(ctx); err != nil {
			return err
		}

		switch {
		case work.Caller != place():
			// Concurrent guesses all join the queue before the first of them fails, and a login can
			// become late while it waits.
			work.End()
		case p.tooLate(ctx, cost, 0):
			// A hash cannot be interrupted, and would be wasted. An error would only hasten the retry.
			work.Abandon()
			wait.For(ctx, forecastTime)
		default:
			return nil
		}
	}
}

// tooLate reports whether a hash of the given cost is expected to leave less than margin until the
// deadline of ctx.
func (p *passwords) tooLate(ctx context.Context, cost int, margin time.Duration) bool {
	deadline, ok := ctx.Deadline()
	if !ok {
		return false
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	if latest := p.hashTimes[cost]; time.Since(latest.ended) < forecastTime {
		margin += latest.took
	}
	return time.Until(deadline) < margin
}

// noteHash records that a hash of the given cost has just ended.
func (p *passwords) noteHash(cost int, start time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.hashTimes[cost] = hashTime{took: time.Since(start), ended: time.Now()}
}

// leave ends the turn of a login, whose hash has taken the given time.
func (p *passwords) leave(work *turns.Work, took time.Duration, good bool) {
	switch class := work.Caller.Client; {
	case class == lateLogins:
		work.Rest(lateRestFactor * took)
	case class == suspectLogins && !good:
		work.Rest(restFactor * took)
	default:
		work.Yield()
	}
}

// place returns the place of a login in q. The connections of a client that have failed share a place,
// so that they do not delay the client's other connections.
func (p *passwords) place(q *turns.Queue, from loginSource, late bool) turns.Caller {
	p.mu.Lock()
	defer p.mu.Unlock()

	// More hashes than processors would only prolong each of them, at a high cost beyond its deadline.
	c := turns.Caller{Queue: q, Client: cleanLogins, Host: from.client, Connection: from.connectionKey(), Limit: q.Slots()}
	if p.failures[from.connectionKey()].count > 0 {
		c.Connection = from.clientKey()
	}
	switch failures := p.failures[from.clientKey()].count; {
	case failures >= freeFailures:
		c.Client, c.Limit = suspectLogins, max(q.Slots()/2, 1)
	case late && p.waiters > q.Slots():
		c.Client, c.Limit = lateLogins, 1
	case failures > 0:
		c.Client = failedLogins
	}
	return c
}

// admit counts a login as waiting. While too many logins wait, it admits only one for each connection,
// so a flood displaces only its own requests.
func (p *passwords) admit(from loginSource, slots int) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.waiters >= waitersPerSlot*max(slots, 1) && p.waiting[from] > 0 {
		return false
	}
	p.waiters++
	p.waiting[from]++
	return true
}

func (p *passwords) endWait(from loginSource) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.waiters--
	if p.waiting[from]--; p.waiting[from] == 0 {
		delete(p.waiting, from)
	}
}

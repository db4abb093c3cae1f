package core

import (
	"context"
	"slices"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/state"
)

// maxProofAge limits how long a leader renews leases and sessions after it has asked a quorum for
// confirmation. The next leader can be elected at any time after that request.
const maxProofAge = 500 * time.Millisecond

// gracePeriod returns the time that a new leader adds to every lease and session. It covers
// renewals by the previous leader, whatever its election timeout was, with a margin for clock
// drift. It also covers the election, during which clients could not renew.
func gracePeriod(election time.Duration) time.Duration { return max(election, 2*maxProofAge) }

// EarlyElections implements replica.Options.EarlyElections.
func (c *currentMachine) EarlyElections() bool { return c.featureLevel() >= state.EarlyElectionLevel }

// leaderProof records when a quorum last confirmed that this member is the leader. A leader that
// was partitioned or paused can consider itself the leader for up to two more election timeouts,
// even though the other members have elected a new leader.
type leaderProof struct {
	mu   sync.Mutex // leaf lock
	at   time.Time  // when the confirmation was requested
	term uint64
}

func (p *leaderProof) valid(term uint64, now time.Time, life time.Duration) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.term == term && now.Sub(p.at) < life
}

// confirm blocks until a quorum confirms that no other leader was elected before the call, and
// returns this leader's term. It does not wait for the applier. A lease or session renewal
// acknowledged after confirm is either known to the next leader or covered by that leader's grace
// period, which is longer than a confirmation is reused.
func (b *base) confirm(ctx context.Context) (term uint64, err error) {
	now := b.clock()
	if term = b.replog.Backlog().Term; term == 0 {
		return 0, ErrNotLeader
	}
	if b.proof.valid(term, now, min(b.election/2, maxProofAge)) {
		return term, nil
	}
	if err := b.confirmations.linearize(ctx); err != nil {
		return 0, err
	}
	if b.observe(b.clock()); b.replog.Backlog().Term != term {
		return 0, ErrNotLeader
	}
	b.proof.mu.Lock()
	defer b.proof.mu.Unlock()
	if term > b.proof.term || term == b.proof.term && now.After(b.proof.at) {
		b.proof.at, b.proof.term = now, term
	}
	return term, nil
}

// outlastProofs blocks while a previous leader may still acknowledge renewals. It delays the
// response to a revocation shortly after an election, so that no renewal succeeds after that
// response.
func (c *consensus) outlastProofs(ctx context.Context) error {
	c.leadership.mu.Lock()
	until := c.termSince.Add(maxProofAge + maxProofAge/4) // allows for clock drift
	c.leadership.mu.Unlock()
	for c.clock().Before(until) && len(c.replog.Status().Peers) > 0 {
		tick := c.leadership.next()
		if err := c.checkRunning(ctx); err != nil {
			return err
		}
		select {
		case <-tick:
		case <-ctx.Done():
		}
	}
	return nil
}

// outlastSessionProofs calls outlastProofs if ops may end a session.
func (c *consensus) outlastSessionProofs(ctx context.Context, ops []catalog.Op) error {
	if !slices.ContainsFunc(ops, func(op catalog.Op) bool { return op.MayEndSessions() }) {
		return nil
	}
	return c.outlastProofs(ctx)
}

// confirmRefusal calls check, which evaluates a request against this member's applied state. The
// check can fail on a lagging member if the client created the requested object through another
// member. After a failed check, confirmRefusal therefore waits until all acknowledged entries are
// applied and calls check again. A request that passes the first check needs no Raft round trip.
func (r *readRounds) confirmRefusal(ctx context.Context, check func() error) error {
	err := check()
	if err == nil || retriable(err) {
		return err
	}
	if err := r.linearize(ctx); err != nil {
		return err
	}
	return check()
}

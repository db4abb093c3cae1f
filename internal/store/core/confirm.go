package core

import (
	"context"
	"sync"
	"time"
)

// proof is the time when a quorum last confirmed that this member leads. A leader that was disconnected, or whose process was paused,
// believes for up to two more election timeouts that it leads, while the others have elected a new leader.
type proof struct {
	mu   sync.Mutex // a leaf
	at   time.Time  // when the confirmation was requested
	term uint64
}

func (p *proof) valid(term uint64, now time.Time, life time.Duration) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.term == term && now.Sub(p.at) < life
}

// If this member believes that it leads, confirm returns once it is certain that no other member was elected before the call. Then
// the next leader knows every renewal of a lease or session that this member answers, or gives more time. The members that confirm
// elect no other leader within an election timeout, so one confirmation is valid for half of that time.
func (r *readRounds) confirm(ctx context.Context) error {
	now := r.clock()
	if seen := r.seen.Load(); seen.Self && r.proof.valid(seen.Term, now, r.election/2) {
		return nil
	}
	s := r.observe(now) // stops the clocks of a leader that has stepped down since the last tick
	if !s.Self {
		return nil
	}
	if err := r.linearize(ctx); err != nil {
		return err
	}
	if r.observe(r.clock()).Leadership == s.Leadership {
		r.proof.mu.Lock()
		r.proof.at, r.proof.term = now, s.Term
		r.proof.mu.Unlock()
	}
	return nil
}

// confirmRefusal calls ask, which decides by the entries that this member has applied. If ask refuses, this member may only be behind:
// the caller may have created the thing that it names through another member. So confirmRefusal then applies everything that was
// acknowledged before, and calls ask again. A request that is allowed at once costs no round of the log.
func (r *readRounds) confirmRefusal(ctx context.Context, ask func() error) error {
	err := ask()
	if err == nil || retriable(err) {
		return err
	}
	if err := r.linearize(ctx); err != nil {
		return err
	}
	return ask()
}

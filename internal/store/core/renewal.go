package core

import (
	"context"
	"errors"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/state"
)

// renewal is the renewal of a lease or session on the leader.
type renewal struct {
	who policy.Principal
	// topics returns the topics of the backlog that concern the lease or session. It may return nil if
	// the lease or session does not exist in m.
	topics func(m *state.Machine) ([]any, error)
	// try checks the renewal against the applied state, and restarts the timer. It may be repeated.
	try func(term uint64) error
}

// errMustWait means that only the application of the backlog can decide a renewal.
var errMustWait = errors.New("the renewal must wait for unapplied entries")

// renew performs a renewal. It waits for the applier only if the backlog may affect the renewal, or
// to confirm a refusal. The timers do not expire during that wait; see applyLag.
func (b *base) renew(ctx context.Context, r renewal) error {
	for attempt := 1; ; attempt++ {
		term, err := b.confirm(ctx)
		if err != nil {
			return err
		}
		if err := b.renewAtOnce(ctx, term, r); !errors.Is(err, errMustWait) {
			return err
		}
		if err := b.linearize(ctx); err != nil {
			// An error would end the client's stream, and interrupt the renewal of its other leases.
			if errors.Is(err, ErrTimeout) && b.lag.behind.Load() && attempt < maxAttempts {
				continue
			}
			return err
		}
		if b.observe(b.clock()); b.replog.Backlog().Term != term {
			return ErrNotLeader
		}
		return r.try(term)
	}
}

// renewAtOnce performs a renewal as the confirmed leader of term, or returns errMustWait.
func (b *base) renewAtOnce(ctx context.Context, term uint64, r renewal) error {
	// The backlog is read first, so that no entry passes from the backlog to the state unseen.
	affected, err := b.affected(ctx, term, r)
	if err != nil {
		return err
	}
	// The timer restarts even if the renewal must wait, because the renewal has arrived in time.
	if err := r.try(term); retriable(err) || err == nil && !affected {
		return err
	}
	return errMustWait
}

package core

import (
	"context"
	"errors"
	"fmt"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// renewal is the renewal of a lease or session on the leader.
type renewal struct {
	who   policy.Principal
	lease int64 // 0 for a session
	// topics returns the topics of the backlog that concern the lease or session. It may return nil if
	// the lease or session does not exist in m.
	topics func(m *state.Machine) ([]any, error)
	// try checks the renewal against the applied state, and restarts the timer. It may be repeated.
	try func(term uint64) error
	// vouched reports whether another member confirms a lease that this member has yet to create, and
	// completes the renewal if so. It is nil for a session.
	vouched func(ctx context.Context) bool
}

// errMustWait means that only the application of the backlog can decide a renewal.
var errMustWait = errors.New("the renewal must wait for unapplied entries")

// errLeaseUnknown means that a renewal must wait only because its lease is not in the applied state.
var errLeaseUnknown = fmt.Errorf("%w: the lease is unknown", errMustWait)

// renew performs a renewal. It waits for the applier only if the backlog may affect the renewal, or
// to confirm a refusal. The timers do not expire during that wait; see applyLag.
func (b *base) renew(ctx context.Context, r renewal) error {
	for attempt := 1; ; attempt++ {
		term, err := b.confirm(ctx)
		if err != nil {
			return err
		}
		if err = b.renewAtOnce(ctx, term, r); !errors.Is(err, errMustWait) {
			return err
		}
		if errors.Is(err, errLeaseUnknown) && r.vouched != nil && r.vouched(ctx) {
			return nil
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
	for range maxAttempts {
		before := b.permissions()
		// The backlog is read first, so that no entry passes from the backlog to the state unseen.
		affected, err := b.affected(ctx, term, r)
		if err != nil {
			return err
		}
		// The timer restarts even if the renewal must wait, because the renewal has arrived in time.
		switch err := r.try(term); {
		case retriable(err):
			return err
		case affected, err != nil && !errors.Is(err, mvcc.ErrLeaseNotFound):
			return errMustWait
		case b.permissions() != before: // the backlog may take away a role that the caller has just gained
		case err != nil:
			return errLeaseUnknown
		default:
			return nil
		}
	}
	return errMustWait
}

// checkCertificate returns state.ErrRevoked if the certificate of who is revoked in m. Closing the
// connections of that certificate does not stop a renewal that has already arrived, or that a slower
// member forwards.
func checkCertificate(m *state.Machine, who policy.Principal) error {
	cert, ok := who.Certificate()
	if !ok {
		return nil
	}
	revoked, err := m.Revoked(cert)
	if revoked {
		return state.ErrRevoked
	}
	return err
}

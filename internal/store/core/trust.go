package core

import (
	"context"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/security/policy"
)

// trust bounds how long a member goes by the revocations that it knows when no leader confirms that these are all.
type trust struct {
	limit     time.Duration             // 0: for ever
	confirmed atomic.Pointer[time.Time] // everything that was committed before is applied; nil: not since the start
}

// errStaleTrust is "no leader" for clients, which then try another member.
var errStaleTrust = ErrNoLeader.WithHint("this member cannot tell whether the certificate was revoked meanwhile, and its --stale-trust is over: ask another member")

// ConfirmTrust makes sure that this member knows every revocation. Options.StaleTrust counts from the last call that succeeded.
func (b *base) ConfirmTrust(ctx context.Context) error {
	asked := b.clock()
	err := b.linearize(ctx)
	if err == nil {
		b.trust.confirmed.Store(&asked)
	}
	return err
}

// TrustIsStale reports whether Options.StaleTrust is over. It is at a start, since nobody knows how long the member was off.
func (b *base) TrustIsStale() bool {
	if b.trust.limit == 0 {
		return false
	}
	at := b.trust.confirmed.Load()
	return at == nil || b.clock().Sub(*at) > b.trust.limit
}

// CheckTrust refuses the holder of a certificate while trust is stale. Admins pass: they have to repair the cluster. Writes need no such check,
// because Apply looks for revocations.
func (b *base) CheckTrust(who policy.Principal) error {
	if b.TrustIsStale() && who.Kind() == policy.Holder && !who.IsAdmin() {
		return errStaleTrust
	}
	return nil
}

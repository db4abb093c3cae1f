package core

import (
	"context"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/security/policy"
)

// trust limits how long a member relies on its local revocation data without confirmation from a
// leader that the data is complete.
type trust struct {
	limit     time.Duration             // 0 means no limit
	confirmed atomic.Pointer[time.Time] // all entries committed before this time are applied; nil until the first confirmation
	stored    uint64                    // the commit index in the log when this member started
}

// errStaleTrust appears to clients as "no leader", which makes them try another member.
var errStaleTrust = ErrNoLeader.WithHint("this member cannot confirm that the certificate has not been revoked, and its --stale-trust period has expired; try another member")

// ConfirmTrust ensures that this member has applied all revocations. Options.StaleTrust is measured
// from the last successful call.
func (b *base) ConfirmTrust(ctx context.Context) error {
	requestedAt := b.clock()
	err := b.linearize(ctx)
	if err == nil {
		b.trust.confirmed.Store(&requestedAt)
	}
	return err
}

// TrustIsStale reports whether the Options.StaleTrust period has expired. Trust is also stale at
// startup, because it is unknown how long the member was down.
func (b *base) TrustIsStale() bool {
	if b.trust.limit == 0 {
		return false
	}
	at := b.trust.confirmed.Load()
	return at == nil || b.clock().Sub(*at) > b.trust.limit
}

var errReplaying = ErrNoLeader.WithHint("this member is still replaying its log; try again, or try another member")

// CheckTrust rejects clients while this member may lack a revocation that applies to them. Writes do
// not need this check, because Apply checks for revocations.
//
// A member that is replaying its log, or cannot apply it, has revocations that its state lacks. It
// serves only other members and local admins. Stale trust means only that there may be such
// revocations, so admins with a certificate are served too.
func (b *base) CheckTrust(who policy.Principal) error {
	if _, remote := who.Certificate(); who.Kind() == policy.Member || who.IsAdmin() && !remote {
		return nil
	}
	if err := b.checkState(); err != nil {
		return err
	}
	switch {
	case b.replog.Backlog().Applied < b.trust.stored:
		return errReplaying
	case b.TrustIsStale() && who.NeedsCurrentRevocations():
		return errStaleTrust
	}
	return nil
}

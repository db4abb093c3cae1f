package authority

import (
	"context"
	"crypto/x509"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/state"
)

// Issuers last as long as their root. Earlier releases gave them five years, so the member that has
// the root key renews them.

// Phase returns the phase that this member has loaded.
func (ro *ClusterRotation) Phase() pkitypes.Phase { return ro.own.current().rotation.Phase }

// WaitsForApply reports whether a staged root waits for an admin.
func (ro *ClusterRotation) WaitsForApply() bool {
	r := ro.own.current().rotation
	return r.waitsForApply()
}

// ShortIssuer returns the member issuer if the issuers expire before the root and no rotation is
// running, and nil otherwise.
func (ro *ClusterRotation) ShortIssuer() *x509.Certificate {
	l := ro.own.current()
	if issuer := l.trust.Signs.Issuers[policy.RoleMember]; issuer != nil && l.rotation.Phase == pkitypes.Idle && issuer.NotAfter.Before(l.trust.Signs.Root.NotAfter) {
		return issuer
	}
	return nil
}

// HasRootKey reports whether this member has the key of the current root.
func (ro *ClusterRotation) HasRootKey() bool {
	_, ok, err := ro.o.RootKey()
	return ok && err == nil
}

// halfLife returns the time after which a CA with a short lifetime is renewed.
func halfLife(c *x509.Certificate) time.Time { return c.NotBefore.Add(c.NotAfter.Sub(c.NotBefore) / 2) }

// RenewIssuers stages new issuers under the same root once the current issuers have passed half of
// their lifetime. reached is a time that the clocks of most members have reached. RenewIssuers does
// nothing on a member without the root key, or after a failover to another cluster.
func (ro *ClusterRotation) RenewIssuers(ctx context.Context, reached time.Time) error {
	issuer := ro.ShortIssuer()
	if issuer == nil || reached.Before(halfLife(issuer)) ||
		!reached.Before(ro.own.Root().NotAfter) || ro.o.Core.FailedOver() || !ro.HasRootKey() || ro.requireLevel(ctx, state.LifetimeLevel) != nil {
		return nil
	}
	if err := ro.prepare(ctx); err != nil {
		return err
	}
	if err := ro.o.Core.RecordControl(ro.o.System, actionReplace, "renew the issuers"); err != nil {
		return err
	}
	_, err := ro.stage(ctx, ro.o.System, func(l *loaded) (Bootstrap, error) {
		if !l.trust.Signs.Issuers[policy.RoleMember].Equal(issuer) {
			return Bootstrap{}, pkitypes.ErrConcurrentChange
		}
		// The dates come from the root, so that this member's clock cannot make the issuers invalid.
		return ro.nextIssuers(l, certs.Source{Now: l.trust.Signs.Root.NotBefore.Add(certs.Backdate), Rand: ro.o.Rand}, nil)
	})
	return err
}

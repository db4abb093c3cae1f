package node

import (
	"context"
	"time"

	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/store/core"
)

// staleTrust periodically asks the leader to confirm that this member has applied all revocations.
// If that fails for longer than --stale-trust, core rejects requests and staleTrust closes open
// watches and streams.
type staleTrust struct {
	limit    time.Duration
	core     *core.Core
	registry *authn.Registry
	life     *lifetime
}

// confirm requests confirmations until the member stops. A round can be slow on a lagging member,
// so confirm runs separately from cut.
func (s staleTrust) confirm() {
	s.life.every(min(slowPeriod, s.limit/5), func(ctx context.Context) {
		if err := s.core.ConfirmTrust(ctx); err != nil {
			s.life.log.Debug("failed to confirm with the leader that this member's revocations are current", "error", err)
		}
	})
}

// cut closes client connections whenever the revocation data becomes stale. The method runs until
// the member stops.
func (s staleTrust) cut() {
	stale := true
	s.life.every(clockPeriod, func(context.Context) {
		if stale == s.core.TrustIsStale() {
			return
		}
		if stale = !stale; !stale {
			s.life.log.Info("this member's revocations are current; serving all clients", "stale-trust", s.limit)
			return
		}
		n := s.registry.CutAll(func(l authn.Live) bool { return l.Side != authn.MetricsSide && s.core.CheckTrust(l.Principal) != nil })
		s.life.log.Warn("--stale-trust has elapsed; serving only admins and health checks until this member has a leader", "stale-trust", s.limit, "cut-connections", n)
	})
}

// staleTrustNeed returns the status entry for a member whose revocation data is stale.
func staleTrustNeed(name string) StatusNeed {
	return StatusNeed{
		What:   "member " + name + " is serving only admins and health checks, because no leader has confirmed its revocations within --stale-trust",
		Remedy: "reconnect this member to a majority of the members, or restart the member without --stale-trust",
	}
}

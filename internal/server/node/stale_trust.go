package node

import (
	"context"
	"time"

	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/store/core"
)

// staleTrust has the leader confirm again and again that this member knows all revocations. When that has failed for the time of --stale-trust,
// core refuses requests, and staleTrust ends the watches and streams that are open.
type staleTrust struct {
	limit    time.Duration
	core     *core.Core
	registry *authn.Registry
	life     *lifetime
}

// confirm runs until the member stops. One round may take long on a member that is behind, so it does not hold up cut.
func (s staleTrust) confirm() {
	s.life.every(min(slowPeriod, s.limit/5), func(ctx context.Context) {
		if err := s.core.ConfirmTrust(ctx); err != nil {
			s.life.log.Debug("no leader confirms that this member knows all revocations", "error", err)
		}
	})
}

// cut runs until the member stops.
func (s staleTrust) cut() {
	stale := true
	s.life.every(clockPeriod, func(context.Context) {
		if stale == s.core.TrustIsStale() {
			return
		}
		if stale = !stale; !stale {
			s.life.log.Info("this member knows all revocations and answers every certificate", "stale-trust", s.limit)
			return
		}
		n := s.registry.CutAll(func(l authn.Live) bool { return l.Side != authn.MetricsSide && s.core.CheckTrust(l.Principal) != nil })
		s.life.log.Warn("--stale-trust is over: until this member has a leader, it answers only admins and health checks", "stale-trust", s.limit, "cut-connections", n)
	})
}

// staleTrustNeed is what the status says meanwhile.
func staleTrustNeed(name string) StatusNeed {
	return StatusNeed{
		What:   "member " + name + " answers only admins and health checks: no leader has told it of revocations within its --stale-trust",
		Remedy: "connect it with a majority of the members again, or start it without --stale-trust",
	}
}

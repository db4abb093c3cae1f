package node

import (
	"context"
	"time"

	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/store/core"
)

// staleTrust periodically asks the leader to confirm that this member has applied all revocations.
// If that fails for longer than --stale-trust, core rejects requests and staleTrust closes open
// watches and streams.
type staleTrust struct {
	member.Runtime
	Core     *core.Core
	Registry *authn.Registry
	limit    time.Duration
}

// confirm requests confirmations until the member stops. A round can be slow on a lagging member,
// so confirm runs separately from cut.
func (s staleTrust) confirm() {
	s.Life.Every(min(member.SlowPeriod, s.limit/5), func(ctx context.Context) {
		if err := s.Core.ConfirmTrust(ctx); err != nil {
			s.Log.Debug("failed to confirm with the leader that this member's revocations are current", "error", err)
		}
	})
}

// cut closes client connections whenever the revocation data becomes stale. The method runs until
// the member stops.
func (s staleTrust) cut() {
	stale := true
	s.Life.Every(member.ClockPeriod, func(context.Context) {
		if stale == s.Core.TrustIsStale() {
			return
		}
		if stale = !stale; !stale {
			s.Log.Info("this member's revocations are current; serving all clients", "stale-trust", s.limit)
			return
		}
		n := s.Registry.CutAll(func(l authn.Live) bool { return l.Side != authn.MetricsSide && s.Core.CheckTrust(l.Principal) != nil })
		s.Log.Warn("--stale-trust has elapsed; serving only admins and health checks until this member has a leader", "stale-trust", s.limit, "cut-connections", n)
	})
}

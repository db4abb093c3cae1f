package consulagent

import (
	"context"
	"slices"
	"strconv"
	"time"

	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/base/autopilot"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/consul/agent"
)

// How often Autopilot checks the servers, and the timeout for one round.
const (
	autopilotPeriod  = time.Second
	autopilotTimeout = 10 * time.Second
)

// runAutopilot runs Autopilot until the agent stops. runAutopilot passes the gossip state to this
// server's member, which, if it is the leader, removes servers that have left or are dead.
func (a *Agent) runAutopilot() {
	var departed departures
	lastLogged := ""
	for range wait.NowAndEvery(a.ctx, autopilotPeriod) {
		gossip := departed.observe(a.gossipMembers())
		if n := a.member.Load(); n != nil {
			ctx, cancel := context.WithTimeout(a.ctx, autopilotTimeout)
			err := n.Core.Membership.RunAutopilot(ctx, gossip)
			cancel()
			switch {
			case err == nil || a.ctx.Err() != nil || !n.IsLeader():
				lastLogged = ""
			case err.Error() != lastLogged:
				lastLogged = err.Error()
				a.log.Warn("Autopilot failed to change the membership; retrying", "error", err, "hint", fault.From(err).Hint)
			}
		}
	}
}

// departures tracks the servers that have left. `force-leave -prune` removes a server from gossip
// immediately, so a server that disappears from gossip also counts as having left. A server that
// has not appeared in gossip since this agent started may just be down.
type departures struct {
	known []string // names of the servers seen in gossip, oldest first
}

// maxKnown bounds departures.known in clusters whose servers keep getting new names.
const maxKnown = 256

func (d *departures) observe(members []consultypes.Member) (g autopilot.Gossip) {
	var present []string
	for _, m := range members {
		if m.Tags["role"] != "consul" {
			continue
		}
		if !slices.Contains(d.known, m.Name) {
			d.known = append(d.known, m.Name)
		}
		if m.Status != agent.MemberLeft {
			present = append(present, m.Name)
		}
		if expect, err := strconv.Atoi(m.Tags["expect"]); err == nil && m.Status != agent.MemberLeft {
			g.Expect = max(g.Expect, expect)
		}
	}
	d.known = d.known[max(len(d.known)-maxKnown, 0):]
	g.Left = slices.DeleteFunc(slices.Clone(d.known), func(name string) bool { return slices.Contains(present, name) })
	return g
}

package memberagent

import (
	"context"
	"errors"
	"time"

	"holdfast.dev/holdfast/internal/consul/agentapi"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/state"
)

// approve decides with this member's state what Consul agents may do to other agents.
func (d *Agent) approve(ctx context.Context, who policy.Principal, a agentapi.Approval) error {
	err := agentapi.Approve(ctx, d.Core, who, a)
	if errors.Is(err, state.ErrPermissionDenied) && a.Operation != agentapi.JoinPool { // no subject can have these permissions
		return state.ErrPermissionDenied.WithHint("send the request to a member's Consul port, with an admin certificate")
	}
	lacksGossip := a.Node == d.Config.Name && d.Config.Listen.Gossip == ""
	if err == nil && a.Operation == agentapi.ForceLeave && !lacksGossip {
		d.dismiss(ctx, a.Name)
	}
	return err
}

// dismissTimeout is shorter than the time for which an agent waits for an approval.
const dismissTimeout = 2 * time.Second

// dismiss records a force-leave, which must also proceed without a quorum. If the record is lost,
// the status still reports the agent, and the admin can repeat the command.
func (d *Agent) dismiss(ctx context.Context, node string) {
	ctx, cancel := context.WithTimeout(ctx, dismissTimeout)
	defer cancel()
	_ = authority.DismissAgent(ctx, caspace.Space{Core: d.Core, System: member.Self}, node, d.Env.Now())
}

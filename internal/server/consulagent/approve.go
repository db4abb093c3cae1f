package consulagent

import (
	"context"

	"holdfast.dev/holdfast/internal/consul/agentapi"
	"holdfast.dev/holdfast/internal/security/policy"
)

// approve is the agentapi.Approver of this agent's HTTP API.
func (a *Agent) approve(ctx context.Context, who policy.Principal, r agentapi.Approval) error {
	if n := a.member.Load(); n != nil && n.IsLeader() { // just elected, so it is about to be ready
		if err := a.awaitPolicy(ctx); err != nil {
			return err
		}
	}
	if a.voter() != nil {
		return a.approveOwn(ctx, who, r)
	}
	if r.Operation == agentapi.ForceLeave && a.isForming() {
		// A lost server blocks the bootstrap, and there is no cluster yet that could decide.
		caller, err := a.acl.resolver.Identify(ctx, a.acl.tokens.PresentLocally(who, who.Secret()), false)
		if err != nil {
			return err
		}
		return r.Check(&caller)
	}
	return a.client.Approve(ctx, who, r)
}

// isForming reports whether this is a server that has never seen a cluster.
func (a *Agent) isForming() bool {
	f := a.formation.Load()
	return f != nil && !f.Seen && !a.leaderSeen.Load()
}

// approveOwn decides with this server's member.
func (a *Agent) approveOwn(ctx context.Context, who policy.Principal, r agentapi.Approval) error {
	n := a.voter()
	if n == nil {
		return agentapi.ErrNotMember
	}
	_, err := askMember(ctx, a, n, false, func(clusterDirectory) (any, error) {
		return nil, agentapi.Approve(ctx, n.Core, a.underPolicy(who), r)
	})
	return err
}

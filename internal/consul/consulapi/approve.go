package consulapi

import (
	"context"
	"slices"

	"holdfast.dev/holdfast/internal/consul/agentapi"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/state"
)

// approved wraps an endpoint that this agent performs itself, but that concerns other agents.
func approved(op agentapi.Operation, do handler) handler {
	return func(c *call) error {
		if err := c.approve(op, c.name); err != nil {
			return err
		}
		return do(c)
	}
}

// approve has a server authorize and audit an operation. The agent's own settings play no part.
func (c *call) approve(op agentapi.Operation, name string) error {
	o := &c.api.o
	a := agentapi.Approval{Operation: op, Node: o.Node, Name: name}
	switch {
	case o.Tokens.Enabled() && c.hasRecoveryToken(): // no server knows it, and it may only join
		c.caller = recoveryCaller(c.who, o.Node)
		c.denial = a.Check(&c.caller)
		return c.denial
	case o.Approve == nil:
		return state.ErrPermissionDenied
	}
	return o.Approve(c.r.Context(), c.who, a)
}

// joins wraps agent/join. An agent that has a cluster would bring other hosts into its gossip pool,
// so a server decides. An agent that knows no leader must be able to find its servers.
func joins(do handler) handler {
	return func(c *call) error {
		ctx, cancel := context.WithTimeout(c.r.Context(), confirmTimeout)
		defer cancel()
		servers, _ := c.api.o.Directory.Servers(ctx, c.who) // on error, no leader is known
		if slices.ContainsFunc(servers, func(s core.Server) bool { return s.Leader }) {
			return approved(agentapi.JoinPool, do)(c)
		}
		return needs(policy.Write, policy.Agent, do)(c)
	}
}

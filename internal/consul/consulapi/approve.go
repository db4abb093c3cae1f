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

// permission is the right to apply a verb to one object.
type permission struct {
	verb  policy.Verb
	space policy.Space
	name  string
}

// submitDenial has a server check and audit a change that this client agent has refused.
func (c *call) submitDenial() {
	if c.denial == nil || c.lacks == (permission{}) || c.api.o.Server || c.hasRecoveryToken() {
		return
	}
	op := agentapi.ChangeService
	if c.lacks.space == policy.Node {
		op = agentapi.ChangeNode
	} else if c.lacks.verb == policy.Read {
		op = agentapi.AliasService
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(c.r.Context()), confirmTimeout)
	defer cancel()
	if o := &c.api.o; o.Approve != nil {
		_ = o.Approve(ctx, c.who, agentapi.Approval{Operation: op, Node: o.Node, Name: c.lacks.name}) // the refusal stands
	}
}

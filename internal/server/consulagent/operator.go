package consulagent

import (
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/base/autopilot"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/consul/agent"
	"holdfast.dev/holdfast/internal/consul/agentapi"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/node"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/core"
)

// agentOperator serves `consul operator` requests from the HTTP API. agentOperator uses the local
// member if that member is a voter, and another server otherwise.
type agentOperator struct{ a *Agent }

// Operate implements consulapi.Operator.
func (o agentOperator) Operate(ctx context.Context, who policy.Principal, r autopilot.Request) (autopilot.Answer, error) {
	a := o.a
	n := a.member.Load()
	switch {
	case n != nil && (r.Stale || a.local.Load() && !n.Core.Learner()):
		return a.operate(ctx, who, n, r)
	case a.config.Consul.Server && r.Stale && r.Verb == autopilot.ListPeers:
		return autopilot.Answer{}, nil // no cluster yet, so no peers
	}
	answer, err := a.client.Operate(ctx, who, r)
	if errors.Is(err, agentapi.ErrNotMember) || a.config.Consul.Server && errors.Is(err, agentapi.ErrNoServers) {
		err = core.ErrNoLeader
	}
	return answer, err
}

// serverOperator serves `consul operator` requests from other agents, using only the local member.
type serverOperator struct{ a *Agent }

// Operate implements agentapi.Operator.
func (o serverOperator) Operate(ctx context.Context, who policy.Principal, r autopilot.Request) (autopilot.Answer, error) {
	n := o.a.voter()
	if n == nil || n.Core.Learner() {
		return autopilot.Answer{}, agentapi.ErrNotMember
	}
	return o.a.operate(ctx, who, n, r)
}

var errVerb = fault.New(fault.Unsupported, "this server does not support the operator request").WithHint("upgrade the servers before the client agents")

func (a *Agent) operate(ctx context.Context, who policy.Principal, n *node.Node, r autopilot.Request) (answer autopilot.Answer, err error) {
	if who, err = a.resolved(ctx, n, who, r.Stale); err != nil {
		return answer, err
	}
	if !r.Verb.Reads() && who.ACL() != policy.ACLOff { // before the request can fail for another reason
		if err := n.Core.Permit(who, policy.MemberRemove); err != nil {
			return answer, err
		}
	}
	if r.Verb == autopilot.SetConfig {
		answer.Done, err = n.Core.Membership.SetAutopilot(ctx, who, r.Config, r.CAS)
		return answer, err
	}
	c, err := n.Core.Membership.Autopilot(ctx, who, r.Stale)
	if errors.Is(err, autopilot.ErrOldLeader) && r.Verb == autopilot.ListPeers { // upgrade scripts need to find the leader
		c, err = n.Core.Membership.Autopilot(ctx, who, true)
	}
	if err == nil && !r.Verb.Reads() {
		c, err = settled(ctx, who, n)
	}
	if err != nil {
		return answer, err
	}
	nodes := a.describe(ctx, n, c.Servers)
	if r.Verb.Reads() {
		return autopilot.Answer{Cluster: c, Nodes: nodes}, nil
	}
	id, err := chosen(c.Servers, nodes, r)
	if err != nil {
		return answer, err
	}
	switch r.Verb {
	case autopilot.RemovePeer:
		if _, err = c.Removal(id); err == nil {
			err = a.removeServer(ctx, who, n, id)
		}
		return answer, err
	case autopilot.TransferLeader:
		next, err := c.Successor(id)
		if err == nil {
			err = n.Core.Membership.TransferLeadership(ctx, who, next.ID)
		}
		return answer, err
	}
	return answer, errVerb
}

// settled returns the cluster once the leader has heard from every voter, or has waited a few
// seconds. Without this wait, changes would be rejected right after an election.
func settled(ctx context.Context, who policy.Principal, n *node.Node) (autopilot.Cluster, error) {
	connecting := func(s autopilot.Server) bool { return s.Voter && !s.Answered && s.Silent < 3*time.Second }
	for {
		c, err := n.Core.Membership.Autopilot(ctx, who, false)
		if err != nil || !slices.ContainsFunc(c.Servers, connecting) || !wait.For(ctx, leaderPeriod) {
			return c, err
		}
	}
}

// chosen returns the member that a request specifies, or 0 if it specifies none.
func chosen(servers []autopilot.Server, nodes map[uint64]autopilot.Node, r autopilot.Request) (uint64, error) {
	if r.ID == "" && r.Address == "" {
		return 0, nil
	}
	for _, s := range servers {
		if r.ID == "" && s.Address == r.Address || r.ID != "" && (strings.EqualFold(nodes[s.ID].ID, r.ID) || admintypes.HexID(s.ID) == r.ID) {
			return s.ID, nil
		}
	}
	return 0, autopilot.ErrUnknownServer
}

// removeServer removes a member, which may be n itself.
func (a *Agent) removeServer(ctx context.Context, who policy.Principal, n *node.Node, id uint64) error {
	if id == n.MemberID() {
		return a.removeOwn(ctx, who, n)
	}
	err := n.Core.Membership.RemoveServer(ctx, who, id)
	if err == nil || fault.From(err).Kind != fault.Conflict {
		return err
	}
	// A leader that is being removed transfers leadership first, and the new leader may not have
	// heard from every voter yet.
	if _, err := settled(ctx, who, n); err != nil {
		return err
	}
	return n.Core.Membership.RemoveServer(ctx, who, id)
}

// removeOwn asks another server to remove n, because n loses its connections before the leader's
// response would arrive. If n is the leader, n transfers leadership first. The transfer also
// reveals whether the new leader supports Autopilot.
func (a *Agent) removeOwn(ctx context.Context, who policy.Principal, n *node.Node) error {
	c, err := n.Core.Membership.Autopilot(ctx, who, false)
	if err != nil {
		return err
	}
	if change, err := c.Removal(n.MemberID()); err == nil && change.Server.Leader {
		next, err := c.Successor(0)
		if err == nil {
			err = n.Core.Membership.TransferLeadership(ctx, who, next.ID)
		}
		if err == nil {
			_, err = n.Core.Membership.Autopilot(ctx, who, false)
		}
		if err != nil {
			return err
		}
	}
	own := who.Kind() == policy.System
	if own && a.acl.tokens.Enabled() {
		return a.removeWithoutToken(ctx, n)
	}
	_, err = a.client.Operate(ctx, who, autopilot.Request{Verb: autopilot.RemovePeer, ID: admintypes.HexID(n.MemberID())})
	if own && err != nil && fault.From(err).Kind == fault.Denied { // the other server already has ACLs
		return a.removeWithoutToken(ctx, n)
	}
	return err
}

// describe returns the gossip and catalog information about servers. A name alone does not identify
// a server, because a dead member and its replacement may have the same name.
func (a *Agent) describe(ctx context.Context, n *node.Node, servers []autopilot.Server) map[uint64]autopilot.Node {
	members := a.gossipMembers()
	nodes := make(map[uint64]autopilot.Node, len(servers))
	for _, s := range servers {
		d := autopilot.Node{ID: admintypes.HexID(s.ID), Status: "none"}
		var listed catalog.Node
		found, err := n.Core.Lookups.Lookup(ctx, a.system, core.LookupRequest{Query: catalog.Query{Kind: catalog.QueryNode, Name: s.Name}, Serializable: true})
		if err == nil && len(found.Nodes) == 1 {
			listed = found.Nodes[0]
		}
		if i := slices.IndexFunc(members, func(m consultypes.Member) bool {
			return (m.Name == s.Name || s.Name == "") && net.JoinHostPort(m.Addr, m.Tags["port"]) == s.Address
		}); i >= 0 {
			m := members[i]
			d.ID, d.Status, d.Meta = m.Tags["id"], statusName(m), listed.Meta
			d.Version, _, _ = strings.Cut(m.Tags["build"], ":")
		} else if listed.ID != "" && !slices.ContainsFunc(servers, func(x autopilot.Server) bool { return x.Name == s.Name && x.ID != s.ID }) {
			d.ID, d.Meta = listed.ID, listed.Meta // it failed before this agent started
		}
		nodes[s.ID] = d
	}
	return nodes
}

func statusName(m consultypes.Member) string {
	switch m.Status {
	case agent.MemberAlive:
		return "alive"
	case agent.MemberLeaving:
		return "leaving"
	case agent.MemberLeft:
		return "left"
	case agent.MemberFailed:
		return "failed"
	}
	return "none"
}

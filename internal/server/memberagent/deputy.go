package memberagent

import (
	"context"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/ascii"
	"holdfast.dev/holdfast/internal/consul/agent"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
)

// A leader that does not gossip cannot tell whether an agent is alive. One of the members that
// gossip is then its deputy, and keeps the agents' serfHealth checks. Every member derives the
// deputy from the replicated state. Without a deputy, the leader fails the checks that remain.

const (
	// cutOffAfter is how long a member must lack a leader until its gossip may have lost agents too.
	cutOffAfter = 5 * time.Second
	// settleTime is how long such a member waits before it acts as the deputy. Its gossip finds the
	// agents again meanwhile, whose sessions it would otherwise end.
	settleTime = 30 * time.Second
)

// updateDeputy decides whether this member is the deputy. The member must know a leader.
func (d *Agent) updateDeputy(ctx context.Context, s *replica.Status) error {
	k, now := &d.nodes, d.Env.Now()
	if !k.leaderless.IsZero() && now.Sub(k.leaderless) >= cutOffAfter {
		k.reconnected = now
	}
	k.leaderless = time.Time{}

	chosen := false
	defer func() { d.isDeputy.Store(chosen) }()
	if s.Self || d.Config.Listen.Gossip == "" || now.Sub(k.reconnected).Abs() < settleTime {
		return nil
	}

	nodes, level, err := d.readNodes(ctx)
	if err != nil || level < state.MemberHealthLevel || nodes[admintypes.HexID(s.Leader)].Gossip {
		return err
	}
	deputy, err := d.deputy(ctx, nodes)
	chosen = deputy == admintypes.HexID(d.MemberID())
	return err
}

// deputy returns the ID of the gossiping member that has been healthy for the longest time, or ""
// if none is healthy. A member that returns therefore does not displace the deputy.
func (d *Agent) deputy(ctx context.Context, nodes map[string]memberNode) (deputy string, err error) {
	var oldest uint64
	for id, node := range nodes {
		if !node.Gossip {
			continue
		}
		query := catalog.Query{Kind: catalog.QueryNodeChecks, Name: node.Name}
		found, err := d.Core.Directory().Lookup(ctx, member.Self, core.LookupRequest{Query: query, Serializable: true})
		if err != nil {
			return "", err
		}

		i := slices.IndexFunc(found.Checks, func(c catalog.Check) bool { return c.ID == agent.SerfHealth && c.Status == agent.Passing })
		if i < 0 {
			continue
		}
		if since := found.Checks[i].ModifyIndex; deputy == "" || since < oldest || since == oldest && id < deputy {
			deputy, oldest = id, since
		}
	}
	return deputy, nil
}

// sweepStrays looks for nodes whose serfHealth check nothing maintains, on a member that does not
// gossip. Only a leader without a deputy changes them.
func (d *Agent) sweepStrays(ctx context.Context, leads bool) error {
	k := &d.nodes
	if k.strays == nil {
		k.strays = &agent.Strays{Directory: d.Core.Directory(), Who: member.Self, Log: d.Life.Log, Now: d.Env.Now}
	}
	if !k.strays.Due() {
		return nil
	}

	nodes, level, err := d.readNodes(ctx)
	if err != nil || level < state.MemberHealthLevel {
		return err
	}
	deputy, err := d.deputy(ctx, nodes)
	if err != nil {
		return err
	}
	inCharge := leads && deputy == ""

	maintained, someGossip := map[string]bool{}, false
	for _, node := range nodes {
		maintained[ascii.Lower(node.Name)] = true
		someGossip = someGossip || node.Gossip
	}
	if inCharge && someGossip {
		// The members that gossip are down, which says nothing about the enrolled agents.
		err := d.Authority.Removals.PoolCertificates(ctx, func(c authority.PoolCertificate) {
			if c.Valid && c.Revoked == 0 {
				maintained[ascii.Lower(c.Name)] = true
			}
		})
		if err != nil {
			return err
		}
	}

	// Agents keep running if the members lose gossip, as after a failover to a standby without it.
	inContact, err := d.Authority.AgentContacts.InContact(ctx)
	if err != nil {
		return err
	}

	return k.strays.Sweep(ctx, agent.Sweep{
		InCharge:   inCharge,
		InContact:  inContact,
		Maintained: func(n *catalog.Node) bool { return maintained[ascii.Lower(n.Name)] },
	})
}

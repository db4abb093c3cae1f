package agent

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/hashicorp/serf/serf"

	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/layout"
)

func noGossip() *Error {
	return &Error{Kind: fault.Unsupported, Text: "gossip is not running on this agent", Hint: "configure a gossip address for the agent"}
}

// Self returns this agent as a gossip member. If gossip is disabled, the member is derived from the
// node.
func (a *Agent) Self() consultypes.Member {
	if a.gossip == nil {
		return consultypes.Member{Name: a.o.Node.Name, Addr: a.o.Node.Address, Tags: map[string]string{"dc": a.o.Node.Datacenter, "id": a.o.Node.ID}, Status: MemberAlive}
	}
	return toMember(a.gossip.serf.LocalMember())
}

// Members returns all gossip members, including this agent, sorted by name.
func (a *Agent) Members() []consultypes.Member {
	if a.gossip == nil {
		return []consultypes.Member{a.Self()}
	}
	known := a.gossip.serf.Members()
	members := make([]consultypes.Member, 0, len(known))
	for _, m := range known {
		members = append(members, toMember(m))
	}
	slices.SortFunc(members, func(x, y consultypes.Member) int { return strings.Compare(x.Name, y.Name) })
	return members
}

// Encrypted reports whether gossip is enabled, and sends and accepts only encrypted messages.
func (a *Agent) Encrypted() bool {
	in, out := a.GossipVerifies()
	return in && out
}

// GossipVerifies reports whether incoming and outgoing gossip must be encrypted.
func (a *Agent) GossipVerifies() (in, out bool) {
	if a.gossip == nil {
		return false, false
	}
	_, in, out = a.gossip.stage.current()
	return in, out
}

// Join contacts other agents and returns the number reached. It returns an error if no agent was
// reached.
func (a *Agent) Join(addrs []string) (int, error) {
	if a.gossip == nil {
		return 0, noGossip()
	}
	n, err := a.gossip.serf.Join(addrs, true)
	if n == 0 && err != nil {
		return 0, &Error{Kind: fault.Unavailable, Text: err.Error(), Hint: "check that the other agent is running and has the same gossip key and datacenter"}
	}
	return n, nil
}

// Leave announces that this agent is leaving and stops anti-entropy, so that the leader can
// deregister the node. Leave returns within a few seconds, even if ctx is never canceled. Run
// continues until its own context is done.
func (a *Agent) Leave(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	a.mu.Lock()
	a.mu.left = true
	a.mu.Unlock()
	if a.gossip == nil {
		return nil
	}
	if leaving := a.gossip.o.OnLeave; leaving != nil {
		leaving(ctx)
	}
	err := a.gossip.leave()
	if !a.gossip.o.Rejoin {
		err = errors.Join(err, a.o.Store.Remove(layout.GossipMembers), a.o.Store.Remove(layout.GossipServers))
	}
	return err
}

// ForceLeave changes the state of a failed member to left. If prune is true, the member is also
// removed from the member list.
func (a *Agent) ForceLeave(node string, prune bool) error {
	if a.gossip == nil {
		return noGossip()
	}
	if !slices.ContainsFunc(a.gossip.serf.Members(), func(m serf.Member) bool { return m.Name == node }) {
		return &Error{Kind: fault.NotFound, Text: fmt.Sprintf("agent: No node found with name '%s'", node)}
	}
	if prune {
		return a.gossip.serf.RemoveFailedNodePrune(node)
	}
	return a.gossip.serf.RemoveFailedNode(node)
}

package consulagent

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/server/node"
	"holdfast.dev/holdfast/internal/store/state"
)

// This file handles settings that have no effect because the data directory already has a member.

// sayIgnored logs warnings about such settings at the start.
func (a *Agent) sayIgnored() {
	c := a.config.Consul
	if !c.Server && !a.data.Fresh() {
		a.log.Warn("the data directory holds the state of a server, which is not served: this agent is not configured as a server", "data-dir", a.data.Root(), "hint",
			"its cluster still counts its vote. To run the server again, set server. To make it a client agent permanently, start it as a server once more, "+
				"`holdfast consul leave`, move the data directory away and start without server")
	}
	n := a.member.Load()
	if n == nil || c.Expect == 0 {
		return
	}
	members, err := n.Core().Membership.Members(a.ctx, a.system, false)
	if err == nil && len(members) > 0 && len(members) < c.Expect {
		a.log.Warn("bootstrap_expect has no effect: this server belongs to a cluster already", "bootstrap_expect", c.Expect, "members", len(members), "hint",
			"servers with an empty data directory that join its gossip (retry_join) are taken in")
	}
}

var errTwoClusters = fault.New(fault.Conflict, "servers of another cluster are in this one's gossip")

// findOtherClusters returns an error if gossip has servers that belong to another cluster. Clusters with data cannot be merged with
// retry_join, and clients would get answers from either.
func (a *Agent) findOtherClusters(n *node.Node, own standing, answers []standing) error {
	if !a.local.Load() {
		return nil
	}
	ctx, cancel := context.WithTimeout(a.ctx, 5*time.Second)
	defer cancel()
	var others []string
	for _, s := range answers {
		apart := s.Cluster != 0 && s.Cluster != own.Cluster || s.Dismissed && s.Leader && s.Epoch == own.Epoch // both were forced
		if s.joined {
			// An earlier release does not name its cluster, and the local list of members may be older than its answer.
			members, err := n.Core().Membership.Members(ctx, a.system, false)
			if err == nil && !isMember(members, s.contact) {
				members, err = n.Core().Membership.Members(ctx, a.system, true)
			}
			apart = err == nil && !isMember(members, s.contact)
		}
		if apart || isRival(n, own, s) {
			others = append(others, fmt.Sprintf("%s (%s)", s.Name, s.at))
		}
	}
	if len(others) == 0 {
		return nil
	}
	slices.Sort(others)
	return errTwoClusters.WithHint("%s: each cluster has data of its own, and agents ask either. Keep one: stop the servers of the other, "+
		"move their data directories away and start them again, then they are taken in", strings.Join(others, ", "))
}

func isMember(members []state.Member, s contact) bool {
	return slices.ContainsFunc(members, func(m state.Member) bool { return m.Name == s.Name || hostOf(m.PeerURLs) == s.Address })
}

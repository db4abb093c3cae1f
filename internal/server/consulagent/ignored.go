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

// logIgnoredSettings logs a warning at startup for each setting that has no effect.
func (a *Agent) logIgnoredSettings() {
	c := a.config.Consul
	if !c.Server && !a.data.Fresh() {
		a.log.Warn("the data directory contains a server's state, which is not served because this agent is not configured as a server", "data-dir", a.data.Root(), "hint",
			"the cluster still counts this server as a voter. Set the server option and restart, or see docs/reference/consul-servers.md#conversion-to-a-client-agent")
	}
	n := a.member.Load()
	if n == nil || c.Expect == 0 {
		return
	}
	members, err := n.Core.Membership.Members(a.ctx, a.system, false)
	if err == nil && len(members) > 0 && len(members) < c.Expect {
		a.log.Warn("bootstrap_expect has no effect: this server already belongs to a cluster", "bootstrap_expect", c.Expect, "members", len(members), "hint",
			"to add a server, start it with an empty data directory and have it join this cluster's gossip (retry_join)")
	}
}

var errTwoClusters = fault.New(fault.Conflict, "the gossip pool contains servers from another cluster")

// findOtherClusters returns an error if the gossip pool contains servers that belong to another
// cluster. Clusters with data cannot be merged with retry_join, and clients would get responses
// from either cluster.
func (a *Agent) findOtherClusters(n *node.Node, own serverStatus, answers []serverStatus) error {
	if !a.local.Load() {
		return nil
	}
	ctx, cancel := context.WithTimeout(a.ctx, 5*time.Second)
	defer cancel()
	var others []string
	for _, s := range answers {
		apart := s.Cluster != 0 && s.Cluster != own.Cluster || s.Dismissed && s.Leader && s.Epoch == own.Epoch // both were forced to continue alone
		if s.joined {
			// An earlier release does not report its cluster ID, and the local member list may be
			// older than its response.
			members, err := n.Core.Membership.Members(ctx, a.system, false)
			if err == nil && !isMember(members, s.contact) {
				members, err = n.Core.Membership.Members(ctx, a.system, true)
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
	return errTwoClusters.WithHint("%s: each cluster has its own data, and agents may query either cluster. Choose one cluster to keep. Stop the servers of the other cluster, "+
		"move their data directories away and restart them so that they join the remaining cluster", strings.Join(others, ", "))
}

func isMember(members []state.Member, s contact) bool {
	return slices.ContainsFunc(members, func(m state.Member) bool { return m.Name == s.Name || hostOf(m.PeerURLs) == s.Address })
}

package core

import (
	"context"
	"net/url"
	"slices"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/state"
)

// Server is one member as agents see it.
type Server struct {
	ID      uint64
	Name    string // empty until it has started
	Address string // host:port of its RPC; empty if it is not reached over TCP
	Leader  bool   // as this member knows it
	Voter   bool
}

// Servers lists the members. It asks no other member, so that agents find the servers while there is no leader. It needs the right to
// list the catalog's nodes.
func (c *Core) Servers(ctx context.Context, who policy.Principal) ([]Server, error) {
	if err := c.checkRunning(ctx); err != nil {
		return nil, err
	}
	var members []state.Member
	err := c.readStale(who, func(m *state.Machine, who policy.Principal) error {
		members = m.Members()
		return m.AuthorizeLookup(who, catalog.Query{Kind: catalog.QueryNodes})
	})
	if err != nil {
		c.refused(who, "server list", err)
		return nil, err
	}
	leader := c.replog.Status().Leader
	servers := make([]Server, len(members))
	for i, m := range members {
		servers[i] = Server{ID: m.ID, Name: m.Name, Address: rpcAddress(m.PeerURLs), Leader: m.ID == leader, Voter: !m.Learner}
	}
	return servers, nil
}

// Removed reports whether the cluster has removed a member, by the entries that this member has applied.
func (c *Core) Removed(member uint64) bool {
	g := c.acquire()
	defer g.release()
	return slices.Contains(g.machine.RemovedMembers(), member)
}

// rpcAddress returns the address in the first peer URL over TCP. The same port serves the peer protocol and the agents' RPC.
func rpcAddress(peerURLs []string) string {
	for _, text := range peerURLs {
		if u, err := url.Parse(text); err == nil && (u.Scheme == "https" || u.Scheme == "http") {
			return u.Host
		}
	}
	return ""
}

package core

import (
	"context"
	"net/url"
	"slices"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/state"
)

// Server describes a member to Consul agents.
type Server struct {
	ID      uint64
	Name    string // empty until the member has started
	Address string // host:port for RPC; empty if the member is not reachable over TCP
	Leader  bool   // according to the responding member
	Voter   bool
}

// Servers lists the members. It does not contact other members, so agents can find the servers
// while there is no leader. It requires permission to list the catalog's nodes. As in Consul, it
// requires no token if ACLs apply.
func (c *Core) Servers(ctx context.Context, who policy.Principal) ([]Server, error) {
	if err := c.checkRunning(ctx); err != nil {
		return nil, err
	}
	var members []state.Member
	err := c.readStale(who, func(m *state.Machine, who policy.Principal) error {
		if members = m.Members(); who.ACL() != policy.ACLOff {
			return nil
		}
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

// Removed reports whether a member has been removed from the cluster, according to this member's
// applied state.
func (c *Core) Removed(member uint64) bool {
	g := c.acquire()
	defer g.release()
	return slices.Contains(g.machine.RemovedMembers(), member)
}

// rpcAddress returns the address of the first TCP peer URL. The same port serves the peer protocol
// and agent RPC.
func rpcAddress(peerURLs []string) string {
	for _, text := range peerURLs {
		if u, err := url.Parse(text); err == nil && (u.Scheme == "https" || u.Scheme == "http") {
			return u.Host
		}
	}
	return ""
}

package node

import (
	"context"
	"crypto/x509"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/consul/agent"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

// This file tells enrolled Consul agents where the members are, and records which agents call them.

// describeDiscovery returns what an agent needs to reach the members, from the local state.
func describeDiscovery(ctx context.Context, c *core.Core, a *authority.Authority) (*pkitypes.Discovery, error) {
	servers, err := c.Servers(ctx, system)
	if err != nil {
		return nil, err
	}
	page, err := c.Range(ctx, system, core.RangeRequest{
		Space: mvcc.SpaceCA, Serializable: true, Query: mvcc.Query{Span: storage.Span{Start: []byte(gossipRows), End: []byte(gossipRowsEnd)}, NoCount: true},
	})
	if err != nil {
		return nil, err
	}
	gossip := map[string]string{}
	for _, kv := range page.KVs {
		gossip[string(kv.Key)] = string(kv.Value)
	}
	trusted := a.ClusterIssuers.Trusted()
	issuers := []*x509.Certificate{trusted.Signs.Issuers[policy.RoleMember]}
	if trusted.Other != nil {
		issuers = append(issuers, trusted.Other.Issuers[policy.RoleMember])
	}
	d := &pkitypes.Discovery{Issuers: string(certs.EncodeCertificates(issuers...))}
	for _, s := range servers {
		if s.Voter && s.Address != "" {
			d.Servers = append(d.Servers, pkitypes.DiscoveryServer{ID: s.ID, RPC: s.Address})
			if at := gossip[gossipRows+HexID(s.ID)]; at != "" {
				d.Gossip = append(d.Gossip, at)
			}
		}
	}
	return d, nil
}

// recordAgents stores which agents this member hears from.
func (n *Node) recordAgents(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	if err := n.authority.AgentContacts.Record(ctx, n.agentSightings); err != nil {
		n.log.Debug("failed to record the contact with Consul agents; retrying", "error", err)
	}
}

func (n *Node) agentSightings() authority.AgentSightings {
	s := authority.AgentSightings{Connected: map[policy.Certificate]bool{}}
	for _, l := range n.access.registry.Incoming() {
		if l.Side == authn.PeerSide && l.Principal.Role() == policy.RoleAgent {
			s.Connected[l.Certificates[0]] = true
		}
	}
	if d := n.discoveryServer.Load(); d != nil && n.config.Listen.Gossip != "" {
		s.Left = map[string]bool{}
		for _, m := range d.Agent().Members() {
			if m.Status == agent.MemberAlive || m.Status == agent.MemberLeft {
				s.Left[m.Name] = m.Status == agent.MemberLeft
			}
		}
	}
	return s
}

package memberagent

import (
	"context"
	"crypto/x509"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/ascii"
	"holdfast.dev/holdfast/internal/consul/agent"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

// This file tells enrolled Consul agents where the members are, and records which agents call them.

// Describe returns what an agent needs to reach the members, from the local state.
func (d *Agent) Describe(ctx context.Context) (*pkitypes.Discovery, error) {
	servers, err := d.Core.Servers(ctx, member.Self)
	if err != nil {
		return nil, err
	}
	page, err := d.Core.Range(ctx, member.Self, core.RangeRequest{
		Space: mvcc.SpaceCA, Serializable: true, Query: mvcc.Query{Span: caspace.Prefix(caspace.GossipAddressRows), NoCount: true},
	})
	if err != nil {
		return nil, err
	}
	gossip := map[string]string{}
	for _, kv := range page.KVs {
		gossip[string(kv.Key)] = string(kv.Value)
	}
	trusted := d.Authority.ClusterIssuers.Trusted()
	issuers := []*x509.Certificate{trusted.Signs.Issuers[policy.RoleMember]}
	if trusted.Other != nil {
		issuers = append(issuers, trusted.Other.Issuers[policy.RoleMember])
	}
	out := &pkitypes.Discovery{Issuers: string(certs.EncodeCertificates(issuers...))}
	for _, s := range servers {
		if s.Voter && s.Address != "" {
			out.Servers = append(out.Servers, pkitypes.DiscoveryServer{ID: s.ID, RPC: s.Address})
			if at := gossip[caspace.GossipAddressRows+admintypes.HexID(s.ID)]; at != "" {
				out.Gossip = append(out.Gossip, at)
			}
		}
	}
	return out, nil
}

// cutOffNodes implements agent.Options.CutOff. A member needs no agent certificate, even if its host
// once had one.
func (d *Agent) cutOffNodes(ctx context.Context) (agent.CutOffNodes, error) {
	names, err := d.Authority.AgentContacts.CutOff(ctx)
	if err != nil || len(names) == 0 {
		return nil, err
	}
	nodes := agent.CutOffNodes{}
	for name, lately := range names {
		if nodes[name] = agent.CutOffLongAgo; lately {
			nodes[name] = agent.CutOffLately
		}
	}
	members, err := d.MemberNames(ctx)
	for _, name := range members {
		delete(nodes, ascii.Lower(name))
	}
	return nodes, err
}

// RecordAgents stores which agents this member hears from.
func (d *Agent) RecordAgents(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	if err := d.Authority.AgentContacts.Record(ctx, d.agentSightings); err != nil {
		d.Log.Debug("failed to record the contact with Consul agents; retrying", "error", err)
	}
}

func (d *Agent) agentSightings() authority.AgentSightings {
	s := authority.AgentSightings{Connected: map[policy.Certificate]bool{}}
	for _, l := range d.Binder.Registry.Incoming() {
		if l.Side == authn.PeerSide && l.Principal.Role() == policy.RoleAgent {
			s.Connected[l.Certificates[0]] = true
		}
	}
	if a := d.gossipAgent(); a != nil {
		s.Left = map[string]bool{}
		for _, m := range a.Members() {
			if m.Status == agent.MemberAlive || m.Status == agent.MemberLeft {
				s.Left[m.Name] = m.Status == agent.MemberLeft
			}
		}
	}
	return s
}

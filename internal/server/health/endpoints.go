package health

import (
	"context"
	"slices"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/server/member"
)

// This file provides client hosts with the cluster's endpoints, and with the endpoints that it
// would have after a failover.

// Locate implements authority.Options.Locate.
func (m *Monitor) Locate(ctx context.Context, t *pkitypes.Trust) error {
	members, err := m.Members(ctx)
	if err != nil {
		return err
	}
	for _, peer := range members {
		t.Endpoints = append(t.Endpoints, peer.ClientURLs...)
		if peer.ID != m.MemberID() && peer.Name != "" && m.contacts.of(peer.ID).report == nil {
			t.Partial = true
		}
	}
	return m.Succession.Describe(ctx, t)
}

// StandbyEndpoints implements authority.Options.Standbys.
func (m *Monitor) StandbyEndpoints() (endpoints []string, err error) {
	list, err := m.Backups.Standbys(m.Life.Ctx)
	if err != nil {
		return nil, err
	}
	for _, s := range list {
		endpoints = append(endpoints, validEndpoints(s.Public)...)
	}
	slices.Sort(endpoints)
	return slices.Compact(endpoints), nil
}

// AllPublicEndpoints returns the public endpoints of this member, followed by the endpoints that
// the other members have reported.
func (m *Monitor) AllPublicEndpoints() []string {
	out := member.PublicEndpoints(m.Config)
	for _, p := range m.Replica.Status().Peers {
		if r := m.contacts.of(p.ID).report; r != nil {
			out = append(out, r.Public...)
		}
	}
	return out
}

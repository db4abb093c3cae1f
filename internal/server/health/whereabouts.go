package health

import (
	"context"
	"slices"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/server/failover"
	"holdfast.dev/holdfast/internal/server/member"
)

// This file provides client hosts with the cluster's endpoints, and with the endpoints that it
// would have after a failover.

// Locate implements authority.Options.Locate.
func (o *Monitor) Locate(ctx context.Context, t *pkitypes.Trust) error {
	members, err := o.Members(ctx)
	if err != nil {
		return err
	}
	for _, m := range members {
		t.Endpoints = append(t.Endpoints, m.ClientURLs...)
		if m.ID != o.MemberID() && m.Name != "" && o.contacts.of(m.ID).report == nil {
			t.Partial = true
		}
	}
	return failover.Succession{Member: o.Member}.Describe(ctx, t)
}

// StandbyEndpoints implements authority.Options.Standbys.
func (o *Monitor) StandbyEndpoints() (endpoints []string, err error) {
	list, err := o.Backups.Standbys(o.Life.Ctx)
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
func (o *Monitor) AllPublicEndpoints() []string {
	out := member.PublicEndpoints(o.Config)
	for _, p := range o.Replica.Status().Peers {
		if r := o.contacts.of(p.ID).report; r != nil {
			out = append(out, r.Public...)
		}
	}
	return out
}

package node

import (
	"context"
	"slices"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/config"
)

// This file provides client hosts with the cluster's endpoints, and with the endpoints that it
// would have after a failover.

// locate implements authority.Options.Locate.
func (n *Node) locate(ctx context.Context, t *pkitypes.Trust) error {
	members, err := n.core.Membership.Members(ctx, system, false)
	if err != nil {
		return err
	}
	for _, m := range members {
		t.Endpoints = append(t.Endpoints, m.ClientURLs...)
		if m.ID != n.disk.store.Member() && m.Name != "" && n.contacts.of(m.ID).report == nil {
			t.Partial = true
		}
	}
	row, _, err := succession{n.disk, n.core}.load(ctx, true)
	for _, id := range row.Ancestors {
		t.Ancestors = append(t.Ancestors, HexID(id))
	}
	t.Dismissed = row.givenUp()
	if err != nil || !t.TakenOver {
		return err
	}
	own, err := n.core.Status(ctx, system)
	if err == nil && own.ReadOnly != nil {
		t.Successor = HexID(new(RemoteCluster).Successor(own.ReadOnly.Successor).Cluster)
	}
	return err
}

// standbyEndpoints implements authority.Options.Standbys.
func (n *Node) standbyEndpoints() (endpoints []string, err error) {
	list, err := n.backups.Standbys(n.life.ctx)
	if err != nil {
		return nil, err
	}
	for _, s := range list {
		endpoints = append(endpoints, validEndpoints(s.Public)...)
	}
	slices.Sort(endpoints)
	return slices.Compact(endpoints), nil
}

// PublicEndpoints returns the HOST:PORT of each public port that the standby opens after a
// failover.
func (*Standby) PublicEndpoints(c *config.Config) []string {
	own := *c
	deriveServer(&own)
	return publicEndpoints(&own)
}

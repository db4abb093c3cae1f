package node

import (
	"context"
	"encoding/json"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/pki/authority"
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

// standbyCredentials includes standbys in the list of credentials. A standby has the permissions of
// its admin certificate.
func standbyCredentials() authority.CredentialRows {
	return authority.CredentialRows{
		Prefix: string(backup.StandbySpan().Start), Kinds: []string{"standby"},
		Read: func(_ context.Context, name string, value []byte) (*pkitypes.Credential, error) {
			var s backup.Standby
			err := json.Unmarshal(value, &s)
			_, serial, _ := strings.Cut(s.Certificate, "/")
			return &pkitypes.Credential{
				ID: "standby/" + name, Kind: "standby", Subject: name, Created: s.Since, By: s.By, Parent: s.Certificate, LastUsed: s.Seen, Serial: serial,
			}, err
		},
	}
}

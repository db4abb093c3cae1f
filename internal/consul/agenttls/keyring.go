package agenttls

import (
	"context"

	"holdfast.dev/holdfast/internal/consul/gossipkeys"
	"holdfast.dev/holdfast/internal/security/policy"
)

// Issuer implements gossipkeys.Issuer on a Consul server.
type Issuer struct {
	Store   func() (Store, error)
	Files   bool // the server has certificate files
	Issuing bool // it also has auto_encrypt.allow_tls and verify_incoming
}

// Coverage implements gossipkeys.Issuer.
func (i Issuer) Coverage(ctx context.Context) (gossipkeys.Coverage, error) {
	switch {
	case i.Files && i.Issuing:
		return gossipkeys.SomeCertified, nil
	case i.Files:
		return gossipkeys.Uncertified, nil
	}
	store, err := i.Store()
	if err != nil {
		return gossipkeys.Uncertified, err
	}
	var c cluster
	rows, err := store.AgentTLSRows(ctx, clusterKey, true)
	if err == nil && len(rows) > 0 {
		c, err = decodeCluster(rows[0].Value)
	}
	switch {
	case err != nil || c.Stage == Require:
		return gossipkeys.Uncertified, err
	case c.Stage == Complete:
		return gossipkeys.AllCertified, nil
	}
	return gossipkeys.Plaintext, nil
}

func (i Issuer) load(ctx context.Context, node string) (*records, error) {
	store, err := i.Store()
	if err != nil {
		return nil, err
	}
	return load(ctx, store, node)
}

// Hosts implements gossipkeys.Issuer. Rows of earlier releases have no times, so their approvals
// count as later than their revocations.
func (i Issuer) Hosts(ctx context.Context) (gossipkeys.Hosts, error) {
	rows, err := i.load(ctx, "")
	if err != nil {
		return nil, err
	}
	hosts := gossipkeys.Hosts{}
	for name, h := range rows.hosts {
		revoked := h.RevokedAt
		if h.Revoked {
			revoked = max(revoked, 1)
		}
		hosts[name] = gossipkeys.Host{Valid: h.Key != "", Enrolled: gossipkeys.Moment{Time: max(h.ApprovedAt, 2)}, Revoked: gossipkeys.Moment{Time: revoked}}
	}
	return hosts, nil
}

// Admit implements gossipkeys.Issuer.
func (i Issuer) Admit(ctx context.Context, who policy.Principal, node string) (issued bool, err error) {
	if issued = !i.Files || who.Role() == policy.RoleAgent; issued && who.Name() != node {
		return false, gossipkeys.ErrNotAdmitted
	}
	rows, err := i.load(ctx, node)
	if err != nil {
		return false, err
	}
	if h := rows.host(node); h.Revoked || issued && h.Key == "" {
		return false, gossipkeys.ErrNotAdmitted
	}
	return issued, nil
}

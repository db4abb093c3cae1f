package memberagent

import (
	"context"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/consul/gossipkeys"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// These errors are not conflicts, which `rotate --all` takes to mean that there is no gossip key.
var (
	errGossipStarting  = admintypes.ErrGossipIncomplete.WithHint("gossip has not started on this member yet; run the command again")
	errGossipElsewhere = fault.New(fault.Invalid, "other members use gossip, but this member does not").
				WithHint("send the command to a member that was started with --listen-gossip")
)

// RotateGossipKey starts or finishes a rotation of the gossip key.
func (d *Agent) RotateGossipKey(ctx context.Context, finish bool) (admintypes.GossipRotation, error) {
	if d.Config.Listen.Gossip == "" {
		return admintypes.GossipRotation{}, d.explainNoGossip(ctx)
	}
	if d.Core.FailedOver() { // the agents still answer gossip probes, but fetch keys from the successor
		return admintypes.GossipRotation{}, pkitypes.ErrTakenOver
	}
	if d.opened.Load() == nil {
		return admintypes.GossipRotation{}, errGossipStarting
	}
	r, err := d.Keys.Rotate(ctx, finish)
	return admintypes.GossipRotation(r), err
}

// explainNoGossip tells a cluster without gossip from one in which only other members gossip.
func (d *Agent) explainNoGossip(ctx context.Context) error {
	members, err := d.Members(ctx)
	if err != nil {
		return err
	}
	for _, m := range members {
		rows, err := d.Core.Membership.InternalRows(ctx, mvcc.SpaceCA, storage.KeySpan([]byte(caspace.GossipAddressRows+admintypes.HexID(m.ID))), true)
		if err != nil {
			return err
		}
		if len(rows.KVs) > 0 && m.ID != d.MemberID() {
			return errGossipElsewhere
		}
	}
	return gossipkeys.ErrNoGossip
}

// poolIssuer implements gossipkeys.Issuer with the cluster's CA.
type poolIssuer struct{ agent *Agent }

// Coverage implements gossipkeys.Issuer.
func (poolIssuer) Coverage(context.Context) (gossipkeys.Coverage, error) {
	return gossipkeys.AllCertified, nil
}

// Hosts implements gossipkeys.Issuer.
func (p poolIssuer) Hosts(ctx context.Context) (gossipkeys.Hosts, error) {
	hosts := gossipkeys.Hosts{}
	err := p.agent.Authority.Removals.PoolCertificates(ctx, func(c authority.PoolCertificate) {
		h := hosts[c.Name]
		if h.Revoked = h.Revoked.Latest(gossipkeys.Moment{Time: c.RevokedAt.UnixMilli(), Revision: c.Revoked}); c.Revoked == 0 {
			h.Valid, h.Enrolled = h.Valid || c.Valid, h.Enrolled.Latest(gossipkeys.Moment{Revision: c.Enrolled})
		}
		h.Unclaimed = h.Unclaimed || c.Calling && c.Revoked != 0
		hosts[c.Name] = h
	})
	if err != nil {
		return nil, err
	}
	members, err := p.agent.MemberNames(ctx)
	for _, name := range members {
		h := hosts[name]
		h.Valid, h.Unclaimed = true, false
		hosts[name] = h
	}
	return hosts, err
}

// Admit implements gossipkeys.Issuer. Members read their own state, so their certificates are not
// admitted.
func (p poolIssuer) Admit(ctx context.Context, who policy.Principal, _ string) (issued bool, err error) {
	cert, _ := who.Certificate()
	rows, err := p.agent.Core.Membership.InternalRows(ctx, mvcc.SpaceCA, storage.KeySpan(state.RevokedKey(cert)), false)
	if err == nil && (len(rows.KVs) > 0 || who.Role() != policy.RoleAgent && !who.IsAdmin()) {
		err = gossipkeys.ErrNotAdmitted
	}
	return err == nil, err
}

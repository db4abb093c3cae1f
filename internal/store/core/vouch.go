package core

import (
	"context"
	"encoding/binary"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// vouchedTTL returns the TTL of a lease whose grant is in the leader's backlog, or 0 if the lease
// cannot be confirmed. A grant can fail, so the leader asks the member that proposed it. That member
// has applied the grant if the client has seen a response. The renewal needs no timer, because the
// timer starts when the leader applies the grant.
func (l *Leases) vouchedTTL(ctx context.Context, id int64) int64 {
	var grant detail
	err := l.withBacklog(ctx, l.replog.Backlog().Committed, func(h *hazards, applied uint64) error {
		if grants := h.after(applied, grantTopic(id)); len(grants) > 0 {
			grant = grants[0]
		}
		return nil
	})
	if err != nil || grant.proposer == 0 || grant.proposer == l.member {
		return 0
	}
	if _, exists, err := l.row(id); exists || err != nil {
		return 0 // the lease has a timer, which may have expired
	}
	ctx, cancel := context.WithTimeout(ctx, l.election)
	defer cancel()
	request := binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, uint64(id)), grant.index)
	answer, err := l.peers.Call(ctx, grant.proposer, methodLeaseGranted, request)
	if err != nil || len(answer) != 8 {
		return 0
	}
	return int64(binary.BigEndian.Uint64(answer))
}

// serveGranted handles methodLeaseGranted. It returns the TTL of a lease, or 0 unless this member has
// applied the given entry and the lease exists.
func (l *Leases) serveGranted(_ context.Context, from policy.Principal, payload []byte) ([]byte, error) {
	if err := fromPeer(from); err != nil {
		return nil, err
	}
	if len(payload) != 16 {
		return nil, errMalformedCall
	}
	id, index := int64(binary.BigEndian.Uint64(payload)), binary.BigEndian.Uint64(payload[8:])
	var ttl int64
	err := l.readStale(l.system, func(m *state.Machine, _ policy.Principal) error {
		if m.Applied() < index {
			return nil // an earlier lease may have had the same ID
		}
		row, _, err := m.Space(mvcc.SpaceEtcd).LeaseInfo(m.Engine(), id)
		ttl = row.TTL
		return err
	})
	if err != nil {
		return nil, err
	}
	return binary.BigEndian.AppendUint64(nil, uint64(ttl)), nil
}

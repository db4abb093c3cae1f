package core

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// Leases is the part of Core that grants, renews, revokes and expires etcd leases; callers reach it
// as Core.Leases.
type Leases struct {
	*base
	lessor          lessor
	renewals, reads forwarder
}

func newLeases(b *base, checkpoints time.Duration) *Leases {
	l := &Leases{base: b}
	l.renewals = forwarder{base: b, batchMethod: methodLeaseRenewals}
	l.reads = forwarder{base: b, batchMethod: methodLeaseReads}
	l.lessor.setup(b.election, checkpoints)
	b.clocks = append(b.clocks, &l.lessor)
	return l
}

// minTTL returns the minimum lease TTL. As in etcd, it is one and a half election timeouts, rounded
// up to whole seconds.
func (l *Leases) minTTL() int64 {
	least := l.election * 3 / 2
	return int64((least + time.Second - 1) / time.Second)
}

// LeaseGrant creates a lease and returns its ID and TTL. If id is 0, a random ID is chosen. A TTL
// below the minimum is raised to the minimum.
func (l *Leases) LeaseGrant(ctx context.Context, who policy.Principal, id, ttl int64) (int64, int64, error) {
	if ttl > state.MaxLeaseTTL {
		return 0, 0, state.ErrLeaseTTL
	}
	ttl = max(ttl, l.minTTL())
	for attempt := 1; ; attempt++ {
		grant := &state.LeaseGrant{ID: id, TTL: ttl}
		if id == 0 {
			n, err := l.random.number()
			if err != nil {
				return 0, 0, err
			}
			grant.ID = int64(n&(1<<63-1) | 1)
		}
		res, err := call[*state.LeaseResult](l.base, ctx, who, grant)
		if id == 0 && errors.Is(err, mvcc.ErrLeaseExists) && attempt < maxAttempts {
			continue
		}
		if err != nil {
			return 0, 0, err
		}
		return res.ID, res.TTL, nil
	}
}

// LeaseRevoke deletes a lease and its keys, and returns the revision of the deletion. The store may
// already have a newer revision.
func (l *Leases) LeaseRevoke(ctx context.Context, who policy.Principal, id int64) (revision int64, err error) {
	res, err := call[*state.RevokeResult](l.base, ctx, who, &state.LeaseRevoke{IDs: []int64{id}})
	if err == nil || errors.Is(err, mvcc.ErrLeaseNotFound) { // a retry also reports that the lease is gone
		err = cmp.Or(l.outlastProofs(ctx), err)
	}
	if err != nil {
		return 0, err
	}
	return res.Revision, nil
}

// leasePage is the number of leases read per page when listing leases.
const leasePage = 1024

// The operations of methodLease. The operation is the first byte of the payload.
const (
	leaseCallRenew = iota + 1
	leaseCallInfo
	leaseCallKeys // like leaseCallInfo, but also returns the attached keys
)

func encodeLeaseCall(op byte, id int64, who policy.Principal) []byte {
	b := binary.BigEndian.AppendUint64([]byte{op}, uint64(id))
	return who.AppendBinary(b)
}

func decodeLeaseCall(payload []byte) (op byte, id int64, who policy.Principal, err error) {
	if len(payload) < 9 {
		return 0, 0, who, errMalformedCall
	}
	who, rest, err := policy.DecodePrincipal(payload[9:])
	if err != nil || len(rest) > 0 {
		return 0, 0, policy.Principal{}, errMalformedCall
	}
	return payload[0], int64(binary.BigEndian.Uint64(payload[1:])), who, nil
}

// LeaseRenew renews a lease and returns its TTL, or 0 if the lease does not exist. Any member
// accepts the call and forwards it to the leader.
func (l *Leases) LeaseRenew(ctx context.Context, who policy.Principal, id int64) (int64, error) {
	if err := l.checkRunning(ctx); err != nil {
		return 0, err
	}
	if l.Learner() {
		return 0, fault.ErrLearner
	}
	ttl, err := l.renewLocal(ctx, who, id) // fast path that avoids encoding a payload
	if retriable(err) {
		var answer []byte
		answer, err = l.renewals.onLeader(ctx, methodLease, encodeLeaseCall(leaseCallRenew, id, who), true, func() ([]byte, error) { return l.renewHere(ctx, who, id) })
		if err == nil {
			var n int
			if ttl, n = binary.Varint(answer); n <= 0 {
				err = errMalformedCall
			}
		}
	}
	if err != nil {
		l.refusedByLeader(who, policy.LeaseRenew.String(), err, func(m *state.Machine) error { return m.AuthorizeLeaseRenewal(who, id) })
		return 0, err
	}
	return ttl, nil
}

// refusedByLeader is like refused, for a request that may have been forwarded. The leader's answer does
// not name the denied key, so this member finds the key by repeating the check.
func (l *Leases) refusedByLeader(who policy.Principal, action string, err error, check func(*state.Machine) error) {
	if errors.Is(err, state.ErrPermissionDenied) && fault.From(err).AuditNote() == "" {
		local := l.readStale(who, func(m *state.Machine, _ policy.Principal) error { return check(m) })
		if errors.Is(local, state.ErrPermissionDenied) {
			err = local
		}
	}
	l.refused(who, action, err)
}

// renewLocal renews a lease if this member is the leader, and otherwise returns ErrNotLeader.
func (l *Leases) renewLocal(ctx context.Context, who policy.Principal, id int64) (int64, error) {
	for {
		var r renewed
		err := l.renew(ctx, l.renewal(who, id, &r))
		if errors.Is(err, mvcc.ErrLeaseNotFound) {
			return leaseTTLNotServed, nil
		}
		if err != nil || r.checkpointSeq == 0 {
			return r.ttl, err
		}
		if err := l.undoCheckpoint(ctx, id, r); err != nil {
			return 0, err
		}
		if l.lessor.confirmUndo(id, r) {
			return r.ttl, nil
		}
	}
}

// renewal returns the renewal of a lease, which stores its result in r.
func (l *Leases) renewal(who policy.Principal, id int64, r *renewed) renewal {
	return renewal{
		who:    who,
		lease:  id,
		topics: func(*state.Machine) ([]any, error) { return []any{leaseTopic(id)}, nil },
		try: func(term uint64) (err error) {
			*r, err = l.renewOnce(who, id, term)
			return err
		},
		vouched: func(ctx context.Context) bool {
			*r = renewed{ttl: l.vouchedTTL(ctx, id)}
			return r.ttl > 0
		},
	}
}

// renewInBatch serves a request of methodLeaseRenewals.
func (l *Leases) renewInBatch(ctx context.Context, term uint64, request []byte) ([]byte, error) {
	op, id, who, err := decodeLeaseCall(request)
	if err != nil || op != leaseCallRenew {
		return nil, errMalformedCall
	}
	var r renewed
	if err := l.renewAtOnce(ctx, term, l.renewal(who, id, &r)); err != nil || r.checkpointSeq != 0 {
		return nil, cmp.Or(err, errMustWait)
	}
	return binary.AppendVarint(nil, r.ttl), nil
}

// renewOnce renews a lease based on this member's applied state. The permission check also uses the
// applied state, because permissions depend on the keys attached to the lease.
func (l *Leases) renewOnce(who policy.Principal, id int64, term uint64) (renewed, error) {
	err := l.read(who, func(m *state.Machine, who policy.Principal) error {
		if err := cmp.Or(checkCertificate(m, who), m.AuthorizeLeaseRenewal(who, id)); err != nil {
			return err
		}
		return m.CheckWritable() // fail after a failover, so that clients renew the lease in the new cluster
	})
	if err != nil {
		return renewed{}, err
	}
	r, err := l.lessor.renew(id, term, l.clock(), l.lifetime)
	if err == nil && r.ttl == leaseTTLNotServed {
		err = mvcc.ErrLeaseNotFound
	}
	return r, err
}

// undoCheckpoint proposes a checkpoint with the lease's full TTL and waits until it is applied.
func (l *Leases) undoCheckpoint(ctx context.Context, id int64, r renewed) error {
	done := make(chan error, 1)
	record := &state.LeaseCheckpoint{Remaining: map[int64]int64{id: r.ttl}}
	l.proposeAsLeader(record, internalProposal{term: r.term, then: func(res state.Result) { done <- res.Err }})
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (l *Leases) renewHere(ctx context.Context, who policy.Principal, id int64) ([]byte, error) {
	ttl, err := l.renewLocal(ctx, who, id)
	if err != nil {
		return nil, err
	}
	return binary.AppendVarint(nil, ttl), nil
}

func (l *Leases) row(id int64) (mvcc.Lease, bool, error) {
	g := l.acquire()
	defer g.release()
	return g.machine.Space(mvcc.SpaceEtcd).LeaseInfo(g.machine.Engine(), id)
}

// lifetime reads the lifetime of a lease from this member's state.
func (l *Leases) lifetime(id int64) (lifetime[int64], error) {
	row, _, err := l.row(id)
	return leaseLifetime(row), err
}

// LeaseInfo returns the leader's view of a lease.
func (l *Leases) LeaseInfo(ctx context.Context, who policy.Principal, id int64, keys bool) (LeaseInfo, error) {
	if err := l.control(who, policy.LeaseRead, ""); err != nil {
		return LeaseInfo{}, err
	}
	if err := l.checkRunning(ctx); err != nil {
		return LeaseInfo{}, err
	}
	if l.Learner() {
		return LeaseInfo{}, fault.ErrLearner
	}
	op := byte(leaseCallInfo)
	if keys {
		op = leaseCallKeys
	}
	answer, err := l.reads.onLeader(ctx, methodLease, encodeLeaseCall(op, id, who), !keys, func() ([]byte, error) { return l.infoHere(ctx, who, id, keys) })
	if err != nil {
		l.refusedByLeader(who, "lease info", err, func(m *state.Machine) error { return m.AuthorizeLeaseKeys(who, id) })
		return LeaseInfo{}, err
	}
	return decodeLeaseInfo(id, answer)
}

// infoHere reads a lease on the leader.
func (l *Leases) infoHere(ctx context.Context, who policy.Principal, id int64, keys bool) ([]byte, error) {
	if _, err := l.prepareReads(ctx); err != nil {
		return nil, err
	}
	return l.encodeInfo(who, id, keys)
}

// prepareReads makes the following lease reads linearizable, because a caller may have created its
// lease and attached keys through a member that is ahead of this member. It returns the term.
func (l *Leases) prepareReads(ctx context.Context) (term uint64, err error) {
	if err := l.linearize(ctx); err != nil {
		return 0, err
	}
	s := l.observe(l.clock())
	if !s.Self {
		return 0, ErrNotLeader
	}
	return s.Term, nil
}

// readInBatch serves a request of methodLeaseReads.
func (l *Leases) readInBatch(_ context.Context, _ uint64, request []byte) ([]byte, error) {
	op, id, who, err := decodeLeaseCall(request)
	if err != nil || op != leaseCallInfo {
		return nil, errMalformedCall
	}
	return l.encodeInfo(who, id, false)
}

// encodeInfo encodes the granted TTL, the remaining TTL and the length-prefixed keys of a lease.
func (l *Leases) encodeInfo(who policy.Principal, id int64, keys bool) ([]byte, error) {
	if err := l.control(who, policy.LeaseRead, ""); err != nil {
		return nil, err
	}
	granted, ttl, leads, err := l.lessor.remainingTTL(id, l.clock(), l.lifetime)
	if err != nil {
		return nil, err
	}
	if !leads {
		return nil, ErrNotLeader
	}
	b := binary.AppendVarint(nil, granted)
	b = binary.AppendVarint(b, ttl)
	if !keys || ttl == leaseTTLUnknown {
		return b, nil
	}
	err = l.read(who, func(m *state.Machine, who policy.Principal) error {
		if err := m.AuthorizeLeaseKeys(who, id); err != nil {
			return err
		}
		attached, err := m.Space(mvcc.SpaceEtcd).LeaseKeys(m.Engine(), id)
		for _, key := range attached {
			b = binary.AppendUvarint(b, uint64(len(key)))
			b = append(b, key...)
		}
		return err
	})
	return b, err
}

func decodeLeaseInfo(id int64, b []byte) (LeaseInfo, error) {
	info := LeaseInfo{ID: id}
	var n int
	if info.Granted, n = binary.Varint(b); n <= 0 {
		return LeaseInfo{}, errMalformedCall
	}
	b = b[n:]
	if info.TTL, n = binary.Varint(b); n <= 0 {
		return LeaseInfo{}, errMalformedCall
	}
	for b = b[n:]; len(b) > 0; {
		size, n := binary.Uvarint(b)
		if n <= 0 || size > uint64(len(b)-n) {
			return LeaseInfo{}, errMalformedCall
		}
		info.Keys = append(info.Keys, b[n:n+int(size)])
		b = b[n+int(size):]
	}
	return info, nil
}

// serveLease handles methodLease. The calling member has already authenticated the principal.
func (l *Leases) serveLease(ctx context.Context, from policy.Principal, payload []byte) ([]byte, error) {
	if err := fromPeer(from); err != nil {
		return nil, err
	}
	op, id, who, err := decodeLeaseCall(payload)
	if err != nil {
		return nil, err
	}
	switch op {
	case leaseCallRenew:
		return l.renewHere(ctx, who, id)
	case leaseCallInfo, leaseCallKeys:
		return l.infoHere(ctx, who, id, op == leaseCallKeys)
	}
	return nil, errMalformedCall
}

// Leases lists the IDs of the leases in this member's applied state. As in etcd, listing leases
// does not require a quorum. The caller needs read permission on every key that is attached to a
// lease.
func (l *Leases) Leases(ctx context.Context, who policy.Principal) ([]int64, error) {
	if err := l.checkRunning(ctx); err != nil {
		return nil, err
	}
	if l.Learner() {
		return nil, fault.ErrLearner
	}
	var ids []int64
	err := l.read(who, func(m *state.Machine, who policy.Principal) error {
		ids = nil
		if err := m.AuthorizeControl(who, policy.LeaseRead); err != nil {
			return err
		}
		space := m.Space(mvcc.SpaceEtcd)
		for from := int64(minLease); ; {
			page, err := space.Leases(m.Engine(), from, leasePage)
			if err != nil {
				return err
			}
			for _, lease := range page {
				if err := m.AuthorizeLeaseKeys(who, lease.ID); err != nil {
					return err
				}
				ids = append(ids, lease.ID)
			}
			if len(page) < leasePage || page[len(page)-1].ID == 1<<63-1 {
				return nil
			}
			from = page[len(page)-1].ID + 1
		}
	})
	if err != nil {
		l.refused(who, "lease list", err)
		return nil, err
	}
	return ids, nil
}

// applyEffects starts and stops timers after applied entries have changed leases.
func (l *Leases) applyEffects(effects []state.LeaseEffect) {
	if len(effects) > 0 {
		now := l.clock()
		l.observe(now) // a lease granted right after an election must not get the grace period of older leases
		l.lessor.applyEffects(effects, now)
	}
}

// tick revokes expired leases and checkpoints the remaining TTL of the other leases. It does
// nothing unless this member is the leader.
func (l *Leases) tick(now time.Time) {
	err := l.lessor.load(func(from int64, limit int) ([]lifetime[int64], error) {
		g := l.acquire()
		defer g.release()
		rows, err := g.machine.Space(mvcc.SpaceEtcd).Leases(g.machine.Engine(), from, limit)
		page := make([]lifetime[int64], len(rows))
		for i, row := range rows {
			page[i] = leaseLifetime(row)
		}
		return page, err
	})
	if err != nil {
		l.log.Error("failed to read leases", "error", err)
	}
	l.expire(now)
	if record, term := l.lessor.due(now); len(record) > 0 {
		l.proposeAsLeader(&state.LeaseCheckpoint{Remaining: record}, internalProposal{term: term, then: func(r state.Result) {
			if r.Err != nil {
				l.log.Warn("failed to checkpoint leases", "leases", len(record), "error", r.Err)
			}
		}})
	}
}

// expire proposes to revoke expired leases, and continues whenever a proposal has been applied.
func (l *Leases) expire(now time.Time) {
	for {
		ids, term := l.lessor.expired(now, leasesPerRevoke)
		if len(ids) == 0 {
			return
		}
		l.proposeAsLeader(&state.LeaseRevoke{IDs: ids, Expired: true}, internalProposal{term: term, then: func(r state.Result) {
			l.lessor.decided(ids, term, now, l.clock(), isRefused(r.Err))
			if r.Err != nil {
				l.log.Warn("failed to revoke expired leases", "leases", len(ids), "error", r.Err)
				return
			}
			l.expire(l.clock())
		}})
	}
}

package state

import (
	"encoding/binary"
	"maps"
	"slices"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

const (
	kindLeaseGrant      requestKind = 5
	kindLeaseRevoke     requestKind = 6
	kindLeaseCheckpoint requestKind = 7
)

// MaxLeaseTTL is etcd's maximum lease TTL in seconds.
const MaxLeaseTTL = 9_000_000_000

// LeaseGrant creates a lease. TTL is in seconds.
type LeaseGrant struct {
	ID  int64
	TTL int64
}

// LeaseResult is the result of LeaseGrant.
type LeaseResult struct {
	ID, TTL int64
}

func (*LeaseGrant) kind() requestKind   { return kindLeaseGrant }
func (*LeaseGrant) level() uint32       { return FirstLevel }
func (*LeaseGrant) name() string        { return "lease grant" }
func (*LeaseGrant) space() mvcc.SpaceID { return mvcc.SpaceEtcd }

func (*LeaseGrant) size() int { return 32 }

func (r *LeaseGrant) encode(b []byte) ([]byte, error) {
	return binary.AppendVarint(binary.AppendVarint(b, r.ID), r.TTL), nil
}

func (r *LeaseGrant) decode(d *decoder) Request {
	r.ID, r.TTL = d.Varint(), d.Varint()
	return r
}

func (*LeaseGrant) authorize(a authorizer, who policy.Principal) (*fault.Error, error) {
	return a.control(&who, policy.LeaseCreate), nil
}

func (r *LeaseGrant) validate() *fault.Error {
	switch {
	case r.ID == 0:
		return mvcc.ErrLeaseNotFound
	case r.TTL > MaxLeaseTTL:
		return ErrLeaseTTL
	}
	return nil
}

func (*LeaseGrant) cost() int64 { return 64 } // etcd's estimate

func (r *LeaseGrant) apply(a *application) (any, *fault.Error, error) {
	ttl := max(r.TTL, 1) // package core enforces the real minimum, which depends on the election timeout
	if err := a.writer(mvcc.SpaceEtcd).GrantLease(r.ID, ttl); err != nil {
		f, err := refusal(err)
		return nil, f, err
	}
	a.leaseEffect(LeaseGranted, r.ID, ttl)
	return &LeaseResult{ID: r.ID, TTL: ttl}, nil, nil
}

func (a *application) leaseEffect(op LeaseOp, id, ttl int64) {
	a.out.Effects.Leases = append(a.out.Effects.Leases, LeaseEffect{Op: op, ID: id, TTL: ttl})
}

// LeaseRevoke deletes leases and their attached keys. It creates one revision for each lease that
// had keys. If Expired is set, leases that no longer exist are skipped, and only the System
// principal may send the request.
type LeaseRevoke struct {
	IDs     []int64
	Expired bool
}

// RevokeResult is the result of LeaseRevoke and LeaseCheckpoint.
type RevokeResult struct {
	Revision int64
	Leases   int   // number of leases that existed
	Keys     int64 // number of keys deleted with the leases
}

func (*LeaseRevoke) kind() requestKind   { return kindLeaseRevoke }
func (*LeaseRevoke) level() uint32       { return FirstLevel }
func (*LeaseRevoke) name() string        { return "lease revoke" }
func (*LeaseRevoke) space() mvcc.SpaceID { return mvcc.SpaceEtcd }

func (r *LeaseRevoke) size() int { return 16 + 10*len(r.IDs) }

func (r *LeaseRevoke) encode(b []byte) ([]byte, error) {
	b = binary.AppendUvarint(append(b, wire.Flag(r.Expired, 1)), uint64(len(r.IDs)))
	for _, id := range r.IDs {
		b = binary.AppendVarint(b, id)
	}
	return b, nil
}

func (r *LeaseRevoke) decode(d *decoder) Request {
	r.Expired = d.Flags(1) == 1
	if n := d.Count(1); n > 0 {
		r.IDs = make([]int64, n)
		for i := range r.IDs {
			r.IDs[i] = d.Varint()
		}
	}
	return r
}

func (r *LeaseRevoke) authorize(a authorizer, who policy.Principal) (*fault.Error, error) {
	if r.Expired {
		return systemOnly(&who), nil
	}
	if f := a.control(&who, policy.LeaseCreate); f != nil {
		return f, nil
	}
	for _, id := range r.IDs {
		if f, err := a.attached(&who, id, policy.Write); f != nil || err != nil {
			return f, err
		}
	}
	return nil, nil
}

func (r *LeaseRevoke) validate() *fault.Error {
	if len(r.IDs) == 0 {
		return ErrMalformed
	}
	return nil
}

func (*LeaseRevoke) cost() int64 { return 0 }

// apply deletes the leases and their keys, creating one revision for each lease that had keys.
// Unless Expired is set, all leases must exist.
func (r *LeaseRevoke) apply(a *application) (any, *fault.Error, error) {
	w := a.writer(mvcc.SpaceEtcd)
	existing := make([]int64, 0, len(r.IDs))
	var seen map[int64]struct{}
	if len(r.IDs) > 1 {
		seen = make(map[int64]struct{}, len(r.IDs))
	}
	for _, id := range r.IDs {
		_, ok, err := w.Lease(id)
		if err != nil {
			return nil, nil, err
		}
		_, repeated := seen[id]
		if seen != nil {
			seen[id] = struct{}{}
		}
		switch {
		case ok && !repeated:
			existing = append(existing, id)
		case !ok && !r.Expired:
			return nil, mvcc.ErrLeaseNotFound, nil
		}
	}
	result := &RevokeResult{Leases: len(existing)}
	for _, id := range existing {
		w.Begin()
		deleted, err := w.RevokeLease(id)
		w.End()
		if err != nil {
			return nil, nil, err
		}
		result.Keys += deleted
		a.leaseEffect(LeaseRevoked, id, 0)
	}
	result.Revision = w.Revision()
	return result, nil, nil
}

// LeaseCheckpoint records the remaining TTL of leases in seconds, so that a new leader does not
// reset the leases to their full TTL.
type LeaseCheckpoint struct {
	Remaining map[int64]int64
}

func (*LeaseCheckpoint) kind() requestKind   { return kindLeaseCheckpoint }
func (*LeaseCheckpoint) level() uint32       { return FirstLevel }
func (*LeaseCheckpoint) name() string        { return "lease checkpoint" }
func (*LeaseCheckpoint) space() mvcc.SpaceID { return 0 } // checkpoints continue during a CORRUPT alarm

func (r *LeaseCheckpoint) size() int { return 16 + 20*len(r.Remaining) }

func (r *LeaseCheckpoint) encode(b []byte) ([]byte, error) {
	b = binary.AppendUvarint(b, uint64(len(r.Remaining)))
	for _, id := range slices.Sorted(maps.Keys(r.Remaining)) {
		b = binary.AppendVarint(binary.AppendVarint(b, id), r.Remaining[id])
	}
	return b, nil
}

func (r *LeaseCheckpoint) decode(d *decoder) Request {
	n := d.Count(2)
	r.Remaining = make(map[int64]int64, min(n, 1024))
	last := int64(0)
	for i := range n {
		id, remaining := d.Varint(), d.Varint()
		if d.Bad || i > 0 && id <= last {
			d.Fail()
			return r
		}
		r.Remaining[id], last = remaining, id
	}
	return r
}

func (*LeaseCheckpoint) authorize(_ authorizer, who policy.Principal) (*fault.Error, error) {
	return systemOnly(&who), nil
}

func (*LeaseCheckpoint) validate() *fault.Error { return nil }
func (*LeaseCheckpoint) cost() int64            { return 0 }

// apply records the remaining TTL of each lease. It skips leases that no longer exist.
func (r *LeaseCheckpoint) apply(a *application) (any, *fault.Error, error) {
	w := a.writer(mvcc.SpaceEtcd)
	result := &RevokeResult{}
	for _, id := range slices.Sorted(maps.Keys(r.Remaining)) {
		lease, ok, err := w.Lease(id)
		if err != nil {
			return nil, nil, err
		}
		remaining := r.Remaining[id]
		if !ok || remaining <= 0 || remaining > lease.TTL {
			continue
		}
		if err := w.CheckpointLease(id, remaining); err != nil {
			return nil, nil, err
		}
		result.Leases++
		a.leaseEffect(LeaseCheckpointed, id, remaining)
	}
	result.Revision = w.Revision()
	return result, nil, nil
}

package core

import (
	"context"
	"fmt"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// reopenPrefix is the prefix of the announcements in SpaceSystem; see docs/formats/state.md.
const reopenPrefix = "reopen/"

// reopenLifetime is how long an entry with an unknown outcome is assumed to be in transit.
const reopenLifetime = 5 * time.Minute

// ErrReopening means that the cluster was made read-only for a failover, but may not stay so. The
// kind fault.Unavailable makes a standby of any version roll back, and a new cluster retry.
var ErrReopening = fault.New(fault.Unavailable, "an earlier request may still make the cluster writable").
	WithHint("try again; that request expires within %.0f minutes", reopenLifetime.Minutes())

// reopener turns read-only mode off so that a delayed entry cannot undo a failover. The entry's guard
// is not enough: older members cannot apply it, and all attempts of one standby have the same name.
//
// The reopener stores an announcement and then looks for a failover. A failover commits its entry
// and then looks for an announcement. At least one of them therefore sees the other.
type reopener struct{ *Core }

// reopen applies a guarded change.
func (r reopener) reopen(request context.Context, change *state.SetReadOnly) (index uint64, err error) {
	ctx := context.WithoutCancel(request) // each write has a timeout, and an unknown outcome delays failovers
	nonce, err := r.random.number()
	if err != nil {
		return 0, err
	}
	began := r.clock()
	key := fmt.Appendf(r.keyAt(began), "/%016x", nonce)
	if _, err = r.propose(ctx, r.system, &state.Put{Space: mvcc.SpaceSystem, Key: key}); err == nil {
		err = r.checkRead(request, false) // a caller that has given up may have begun another failover
	}
	switch current := r.appliedReadOnly(); {
	case err != nil || current == nil:
	case current.Successor != change.Successor:
		err = r.alreadyFailedOverError()
	case r.clock().Sub(began) > reopenLifetime/2: // the process was paused
		err = ErrTimeout
	default:
		if r.featureLevel() < state.GuardedWritableLevel {
			change = &state.SetReadOnly{}
		}
		if index, err = call[uint64](r.base, ctx, r.system, change); err != nil && !isRefused(err) {
			return 0, err // the entry may still be committed, so the announcement remains
		} else if err == nil && index == 0 {
			err = r.alreadyFailedOverError()
		}
	}
	r.retract(ctx, key)
	return index, err
}

// retract deletes an announcement. It retries, because a leader change can drop the entry.
func (r reopener) retract(ctx context.Context, key []byte) {
	var err error
	for range 3 {
		if _, err = r.propose(ctx, r.system, &state.Delete{Space: mvcc.SpaceSystem, Span: storage.KeySpan(key)}); err == nil {
			return
		}
	}
	r.log.Warn("failed to record the end of a read-only change; planned failovers are refused temporarily", "duration", reopenLifetime, "error", err)
}

// keyAt returns the key prefix of the announcements at time t. It contains the cluster ID, because
// a failover or a restore copies the rows to a cluster that the entries cannot reach.
func (r reopener) keyAt(t time.Time) []byte {
	g := r.acquire()
	defer g.release()
	return fmt.Appendf(nil, "%s%016x/%016x", reopenPrefix, g.machine.ClusterID(), max(0, t.UnixMilli()))
}

// confirmFailover checks that no earlier request has undone or can undo a failover to successor.
// This member must have applied the failover's entry.
func (r reopener) confirmFailover(ctx context.Context, successor string) error {
	before, now := r.appliedReadOnly(), r.clock()
	recent := storage.Span{Start: r.keyAt(now.Add(-reopenLifetime)), End: r.keyAt(now.Add(reopenLifetime))}
	rows, err := r.Membership.InternalRows(ctx, mvcc.SpaceSystem, recent, true)
	if err == nil {
		err = r.checkRead(ctx, false) // a batch changes the rows before it publishes the read-only state
	}
	if err != nil {
		return err
	}
	if after := r.appliedReadOnly(); len(rows.KVs) > 0 || before == nil || after == nil || *before != *after || after.Successor != successor {
		return ErrReopening
	}
	return nil
}

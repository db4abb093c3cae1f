package core

import (
	"context"
	"fmt"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// reopenPrefix is the prefix of the announcements in SpaceSystem; see docs/formats/state.md.
const reopenPrefix = "reopen/"

// ReopenLifetime is how long an entry with an unknown outcome is assumed to be in transit.
const ReopenLifetime = 5 * time.Minute

// ErrReopening means that the cluster was made read-only for a failover, but may not stay so. The
// kind fault.Unavailable makes a standby of any version roll back, and a new cluster retry.
var ErrReopening = fault.New(fault.Unavailable, "an earlier request may still make the cluster writable").
	WithHint("try again; that request expires within %.0f minutes", ReopenLifetime.Minutes())

// ErrRequestedAgain means that the state passed to MakeWritable is outdated.
var ErrRequestedAgain = fault.New(fault.Conflict, "read-only mode was requested again in the meantime").
	WithHint("check that no failover is in progress, and try again")

// reopener turns read-only mode off so that a delayed entry cannot undo a failover. The entry's guard
// is not enough: older members cannot apply it, and all attempts of one standby have the same name.
//
// The reopener stores an announcement and then looks for a failover. A failover commits its entry
// and then looks for an announcement. At least one of them therefore sees the other.
type reopener struct{ *Core }

// admit authorizes a change of the mode, and records it in the audit log.
func (r reopener) admit(ctx context.Context, who policy.Principal, cluster uint64, mode string) error {
	if err := r.mayMakeReadOnly(ctx, who, cluster); err != nil {
		return err
	}
	return r.commitAudit(who, policy.MakeReadOnly.String(), mode)
}

// reopen ends the observed read-only state.
func (r reopener) reopen(request context.Context, observed state.ReadOnly) (index uint64, err error) {
	ctx := context.WithoutCancel(request) // each write has a timeout, and an unknown outcome delays failovers
	nonce, err := r.random.number()
	if err != nil {
		return 0, err
	}
	began := r.clock()
	key := fmt.Appendf(r.keyAt(began), "/%016x", nonce)
	if _, err = r.propose(ctx, r.system, &state.Put{Space: mvcc.SpaceSystem, Key: key}); err == nil {
		err = r.checkRead(request, false)
	}
	switch current := r.AppliedReadOnly(); {
	case err != nil || current == nil:
	case current.Successor != observed.Successor:
		err = alreadyFailedOverError(current)
	case current.Index > observed.Index:
		err = ErrRequestedAgain
	case r.clock().Sub(began) > ReopenLifetime/2: // the process was paused
		err = ErrTimeout
	default:
		change := &state.SetReadOnly{Guarded: true, Successor: observed.Successor}
		if r.featureLevel() < state.GuardedWritableLevel {
			change = &state.SetReadOnly{}
		}
		if index, err = call[uint64](r.base, ctx, r.system, change); err != nil && !isRefused(err) {
			return 0, err // the entry may still be committed, so the announcement remains
		} else if err == nil && index == 0 {
			err = alreadyFailedOverError(r.AppliedReadOnly())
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
	r.log.Warn("failed to record the end of a read-only change; planned failovers are refused temporarily", "duration", ReopenLifetime, "error", err)
}

// keyAt returns the key prefix of the announcements at time t. It contains the cluster ID, because
// a failover or a restore copies the rows to a cluster that the entries cannot reach.
func (r reopener) keyAt(t time.Time) []byte {
	g := r.acquire()
	defer g.release()
	return fmt.Appendf(nil, "%s%016x/%016x", reopenPrefix, g.machine.ClusterID(), max(0, t.UnixMilli()))
}

// confirmFailover checks that no earlier request can undo a failover to successor, whose entry this
// member has applied. It returns an index after which client data does not change. That can be later
// than the failover's entry, because delayed entries can turn the mode off and on again.
func (r reopener) confirmFailover(ctx context.Context, successor string) (index uint64, err error) {
	now := r.clock()
	recent := storage.Span{Start: r.keyAt(now.Add(-ReopenLifetime)), End: r.keyAt(now.Add(ReopenLifetime))}
	rows, err := r.Membership.InternalRows(ctx, mvcc.SpaceSystem, recent, true)
	if err == nil {
		err = r.checkRead(ctx, false) // a batch changes the rows before it publishes the read-only state
	}
	if err != nil {
		return 0, err
	}
	current := r.AppliedReadOnly()
	if len(rows.KVs) > 0 || current == nil || current.Successor != successor {
		return 0, ErrReopening
	}
	return current.Index, nil
}

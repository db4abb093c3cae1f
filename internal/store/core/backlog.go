package core

import (
	"cmp"
	"context"
	"errors"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/state"
)

// backlog summarizes the entries that the leader has committed but not applied, so that a renewal
// need not wait for them. A faster follower may have acknowledged those entries. A renewal may
// therefore rely on the applied state only if none of them can end its lease or session, or take
// away its caller's permission. The entries are read only when a renewal needs them.
type backlog struct {
	turn chan struct{} // capacity 1; a lock that is held while the log is read

	hazards  hazards
	sessions catalog.Forecast
	scanned  uint64 // the last entry that was read
	pruneAt  uint64 // the applied index at which older hazards are dropped
}

// backlogPage is the size of the entries that are read at a time.
const backlogPage = 1 << 20

// affected reports whether an entry that was committed before the call, and is not applied yet, may
// affect r. It returns ErrNotLeader unless this member is the leader of term.
func (b *base) affected(ctx context.Context, term uint64, r renewal) (bool, error) {
	at := b.replog.Backlog()
	if at.Term != term {
		return false, ErrNotLeader
	}
	if at.Applied >= at.Committed {
		return false, nil
	}
	var affected bool
	err := b.withBacklog(ctx, at.Committed, func(h *hazards, applied uint64) error {
		if len(h.marks) == 0 {
			return nil
		}
		return b.readStale(r.who, func(m *state.Machine, who policy.Principal) (err error) {
			affected, err = h.affect(m, who, r, applied)
			return err
		})
	})
	if affected || errors.Is(err, state.ErrAuthOldRevision) {
		return true, nil // the renewal reports any error after it has waited
	}
	return false, err
}

// withBacklog calls f with the hazards of the entries after applied, at least up to committed.
func (b *base) withBacklog(ctx context.Context, committed uint64, f func(h *hazards, applied uint64) error) error {
	start := b.clock()
	limited, cancel := context.WithTimeout(ctx, b.timeout)
	defer cancel()
	k := &b.backlog
	select {
	case k.turn <- struct{}{}:
		defer func() { <-k.turn }()
	case <-limited.Done():
		return cmp.Or(ctx.Err(), b.timeoutError(start, false))
	}
	applied, err := b.scanBacklog(limited, committed)
	if err != nil {
		return cmp.Or(ctx.Err(), b.readError(err, start))
	}
	return f(&k.hazards, applied)
}

// scanBacklog reads the unapplied entries up to committed, and returns the applied index.
func (b *base) scanBacklog(ctx context.Context, committed uint64) (applied uint64, err error) {
	k := &b.backlog
	for lost := false; ; {
		applied = b.replog.Backlog().Applied
		if applied >= k.pruneAt {
			k.hazards.forget(applied)
			k.sessions.Forget(applied)
			k.pruneAt = committed
		}
		if lost && applied <= k.scanned {
			return 0, ErrNotLeader // a snapshot has replaced the log
		}
		if k.scanned = max(k.scanned, applied); k.scanned >= committed {
			return applied, nil
		}
		entries, ok, err := b.replog.CommittedAfter(ctx, k.scanned, backlogPage)
		if err != nil {
			return 0, err
		}
		lost = !ok
		for _, e := range entries {
			if err := b.scanEntry(e.Index, e.Data); err != nil {
				return 0, err
			}
			k.scanned = e.Index
		}
	}
}

// scanEntry marks the topics that the requests of an entry may affect. Only applying a request shows
// whether it succeeds.
func (b *base) scanEntry(index uint64, data []byte) error {
	if len(data) == 0 {
		return nil
	}
	k := &b.backlog
	h := &k.hazards
	batch, err := state.DecodeBatch(data)
	if err != nil {
		h.mark(index, allRenewals)
		return nil
	}
	g := b.acquire()
	defer g.release()
	if b.stopped.Load() {
		return ErrStopped
	}
	for _, call := range batch.Calls {
		txn, ok := call.Request.(*state.ConsulTxn)
		if !ok {
			h.add(index, batch.Proposal.Member, call.Request)
			continue
		}
		for i := range txn.Ops {
			if err := k.sessions.Add(index, &txn.Ops[i], g.machine, func(d catalog.Dependency) { h.mark(index, d) }); err != nil {
				return err
			}
		}
	}
	return nil
}

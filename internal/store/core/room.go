package core

import (
	"context"
	"errors"
	"math"
	"time"

	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// With AutoCompaction.OnDemand, the member that receives a write which would exceed a quota first
// compacts the oldest history of SpaceEtcd, and the write waits for that. Nothing is compacted ahead of
// need, or for a write that would not fit afterward. room_prefix.go has the quotas of prefixes.

// spareShare is the share of a quota that a compaction frees beyond the need, so that not every write
// waits for a compaction.
const spareShare = 50

var (
	errKeysFillStore = errors.New("core: the write does not fit into the quota even without history")
	errHistoryHeld   = state.ErrNoSpace.WithHint("an unfinished undo needs the history that fills the store; raise limits.quota-bytes if that undo cannot finish")
)

// storeQuota holds the rules for Limits.QuotaBytes.
type storeQuota struct {
	onDemand bool          // see AutoCompaction.OnDemand
	clears   bool          // see Options.ClearQuotaAlarm
	turn     chan struct{} // capacity 1; held by the write that makes room
}

// counted returns the size that raises and clears the alarm. It omits history that gives way.
func (q *storeQuota) counted(m *state.Machine) int64 {
	if q.onDemand {
		return m.Space(mvcc.SpaceEtcd).LiveBytes()
	}
	return m.Space(mvcc.SpaceEtcd).Bytes()
}

// quotaClearLevel returns the size up to which the quota's alarm is cleared. The distance to the quota
// keeps the next few writes from raising the alarm again.
func (l Limits) quotaClearLevel() int64 {
	return l.QuotaBytes - max(l.QuotaBytes/10, min(l.RequestBytes, l.QuotaBytes/2))
}

// amountToFree returns how much of the reclaimable history to discard if need bytes are missing below
// a quota. The spare room leaves half of the remaining history, for watches and paginated lists.
func amountToFree(need, reclaimable, quota int64) int64 {
	return need + min(quota/spareShare, (reclaimable-need)/2)
}

// makeStoreRoom compacts history so that a write of the given cost fits into the store's quota.
func makeStoreRoom(b *base, ctx context.Context, cost int64) error {
	// Writes wait for each other, and each must end within the request timeout.
	patience, cancel := context.WithTimeout(ctx, b.timeout)
	defer cancel()

	err := compactForStore(b, patience, cost)
	if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
		return unproposed{ErrTimeout}
	}
	return err
}

func compactForStore(b *base, ctx context.Context, cost int64) error {
	select {
	case b.quota.turn <- struct{}{}:
		defer func() { <-b.quota.turn }()
	case <-ctx.Done():
		return ctx.Err()
	}

	for {
		var compaction *state.Compact
		err := b.confirmRefusal(ctx, func() (err error) {
			compaction, err = planStoreRoom(b, cost, keptRevision(ctx))
			return err
		})
		if err != nil || compaction == nil {
			return err
		}

		err = compactOnDemand(b, ctx, compaction)
		if !isOvertaken(err) {
			return err
		}
	}
}

// planStoreRoom returns the compaction that a write needs, or nil if the write fits. The compaction
// leaves the revision keep readable.
func planStoreRoom(b *base, cost, keep int64) (*state.Compact, error) {
	g := b.acquire()
	defer g.release()
	m, quota := g.machine, b.limits.QuotaBytes
	space := m.Space(mvcc.SpaceEtcd)

	need := space.Bytes() + cost - quota
	if need <= 0 {
		return nil, nil
	}
	if err := m.CheckWritable(); err != nil {
		return nil, err
	}
	if space.LiveBytes()+cost > quota {
		return nil, errKeysFillStore
	}

	compaction, err := widestCompaction(m, mvcc.SpaceEtcd, b.clock())
	if err != nil {
		return nil, err
	}
	compaction.Revision = min(compaction.Revision, keep)
	reclaimable, err := space.Reclaimable(m.Engine(), compaction.Revision)
	if err != nil {
		return nil, err
	}
	if reclaimable < need {
		return nil, errHistoryHeld
	}

	compaction.Revision, err = space.RevisionThatFrees(m.Engine(), amountToFree(need, reclaimable, quota), compaction.Revision)
	return compaction, err
}

func compactOnDemand(b *base, ctx context.Context, compaction *state.Compact) error {
	_, err := b.propose(ctx, b.system, compaction)
	if err == nil {
		b.log.Info("compacted the oldest history to stay within a quota", "revision", compaction.Revision)
	}
	return err
}

// isOvertaken reports whether a compaction failed because of an entry that this member has applied
// since it planned the compaction.
func isOvertaken(err error) bool {
	return errors.Is(err, mvcc.ErrCompacted) || errors.Is(err, state.ErrHoldsChanged)
}

// Reclaimable returns the size of the history that would give way to writes at present. It checks no
// permissions.
func (a *Alarms) Reclaimable() int64 {
	g := a.acquire()
	defer g.release()
	return a.quota.reclaimable(g.machine, a.clock(), math.MaxInt64)
}

// reclaimable returns the size of the history that can give way while the revision keep stays readable.
// It returns 0 if the state cannot be read, because such history cannot give way either, and a member
// with a corrupt state must still report its status.
func (q *storeQuota) reclaimable(m *state.Machine, now time.Time, keep int64) int64 {
	if !q.onDemand {
		return 0
	}
	compaction, err := widestCompaction(m, mvcc.SpaceEtcd, now)
	if err != nil {
		return 0
	}
	size, err := m.Space(mvcc.SpaceEtcd).Reclaimable(m.Engine(), min(compaction.Revision, keep))
	if err != nil {
		return 0
	}
	return size
}

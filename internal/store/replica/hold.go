package replica

import (
	"fmt"
	"maps"
	"sync"
	"time"

	"go.etcd.io/raft/v3/tracker"
)

// The limits of a hold.
const (
	maxHoldBytes = 512 << 20
	// receiverSilence is how long the log is held for a receiver of a snapshot that makes no
	// progress. It is longer than snapshotDeadline, so that it never ends a running transfer's hold.
	receiverSilence = snapshotDeadline + linkDeadline
	maxCatchUp      = time.Hour // after the installation of a snapshot
)

// Hold asks a member to retain entries that its log would otherwise drop. A hold has no effect
// while those entries occupy more than 512 MiB plus ExtraBytes, or more than half of the free space
// above StoreOptions.ReserveBytes.
type Hold struct {
	After uint64 // the entries after this index are retained
	// ExtraBytes is the size of the state that the holder has copied. A holder that reads faster than
	// the log grows falls behind by less than that size. It never decreases until the hold ends.
	ExtraBytes int64
	For        time.Duration // the hold expires unless it is repeated within this time; 0 means never
}

// holds contains the holds of backups, standbys, a repair, and the receivers of snapshots.
type holds struct {
	mu sync.Mutex // leaf lock
	by map[any]hold

	catchingUp map[uint64]*catchingUp // receivers that have installed a snapshot; owned by the loop
}

type hold struct {
	Hold
	at time.Time
}

// The holders in this package.
type (
	repairHolder   struct{}
	receiverHolder uint64
)

// Hold replaces the hold of holder, which may be any comparable value. The zero Hold releases it.
func (r *Replica) Hold(holder any, h Hold) {
	now := r.o.Clock.Now()
	r.holds.mu.Lock()
	defer r.holds.mu.Unlock()
	if h.After == 0 {
		delete(r.holds.by, holder)
		return
	}
	h.ExtraBytes = max(h.ExtraBytes, r.holds.by[holder].ExtraBytes)
	r.holds.by[holder] = hold{h, now}
}

// current removes the expired holds and returns the others.
func (h *holds) current(now time.Time) map[any]hold {
	h.mu.Lock()
	defer h.mu.Unlock()
	maps.DeleteFunc(h.by, func(_ any, h hold) bool { return h.For > 0 && now.Sub(h.at) > h.For })
	return maps.Clone(h.by)
}

// cutTo returns the index up to which the log may be trimmed: the machine's durable index, or the
// position of the oldest hold that is within its limits.
func (r *Replica) cutTo(durable uint64) uint64 {
	cut := durable
	for holder, h := range r.holds.current(r.o.Clock.Now()) {
		if h.After >= durable {
			continue
		}
		size, complete := r.log.bytesAfter(h.After)
		if !complete {
			continue // the holder must start again from a copy of the state
		}
		if size-h.ExtraBytes <= maxHoldBytes && size <= max(r.log.space.Available()-r.log.limits.reserve, 0)/2 {
			cut = min(cut, h.After)
		} else if id, ok := holder.(receiverHolder); ok {
			r.logger.Warn("the log has grown too large to be retained for a member that is catching up", "peer", hex(uint64(id)), "log", fmt.Sprintf("%d MiB", size>>20))
			r.releaseReceiver(uint64(id))
		}
	}
	r.log.held.Store(cut+r.log.limits.keepEntries < durable)
	return cut
}

// bytesAfter returns the disk space of the finished segments that contain entries after index, and
// reports whether the log still contains all of those entries.
func (l *raftLog) bytesAfter(index uint64) (n int64, complete bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range l.segments[:max(len(l.segments)-1, 0)] {
		if last, ok := s.last(); n > 0 || ok && last > index {
			n += max(s.bytes, s.allocated)
		}
	}
	return n, index >= l.start.index
}

// holdForReceiver holds the log for a member that has just made progress with a snapshot, or with
// the entries that follow the snapshot.
func (r *Replica) holdForReceiver(id, after uint64, copied int64) {
	r.Hold(receiverHolder(id), Hold{After: after, ExtraBytes: copied, For: receiverSilence})
}

// releaseReceiver ends the hold for a member. It must be called from the loop.
func (r *Replica) releaseReceiver(id uint64) {
	delete(r.holds.catchingUp, id)
	r.Hold(receiverHolder(id), Hold{})
}

// catchingUp describes a member that has installed a snapshot and lacks the entries that were
// written during the transfer.
type catchingUp struct {
	since  time.Time
	match  uint64 // the member has the entries up to this index
	target uint64 // this member's applied index at the previous tick
}

// followReceivers moves each receiver's hold along with its progress, and releases the hold once the
// receiver has caught up. It runs at every tick.
func (r *Replica) followReceivers() {
	if len(r.holds.catchingUp) == 0 {
		return
	}
	matches := map[uint64]uint64{}
	r.member.Progress(func(id uint64, p tracker.Progress) { matches[id] = p.Match })
	now := r.o.Clock.Now()
	for id, c := range r.holds.catchingUp {
		match, replicates := matches[id] // false if the receiver was removed, or this member is not the leader
		if !replicates || match >= c.target || now.Sub(c.since) > maxCatchUp {
			r.releaseReceiver(id)
			continue
		}
		if match > c.match {
			c.match = match
			r.holdForReceiver(id, match, 0)
		}
		c.target = r.applied.Load()
	}
}

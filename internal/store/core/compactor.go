package core

import (
	"errors"
	"time"

	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

const (
	revisionInterval  = 5 * time.Minute // interval between revision-based compactions
	samplesPerPeriod  = 10
	maxCompactionStep = time.Hour
	discoveryPeriod   = 15 * time.Minute // history retained in Consul's spaces; exceeds the longest blocking query
	controlPeriod     = 5 * time.Minute  // history retained in SpaceCA and SpaceSystem

	// controlLevel is the first feature level at which SpaceCA and SpaceSystem are compacted.
	controlLevel = state.AccessLevel
)

// newCompactors returns one compactor for SpaceEtcd, configured by how, and one for each of the
// other spaces. Consul's spaces are always compacted periodically, because Consul clients never
// read old revisions. The compaction of SpaceCA is what removes superseded keys from the state.
func newCompactors(b *base, how AutoCompaction) []compactor {
	byAge, control := AutoCompaction{Period: discoveryPeriod}, AutoCompaction{Period: controlPeriod}
	// A space that has never been written to is at revision 1.
	return []compactor{
		{base: b, space: mvcc.SpaceEtcd, config: how},
		{base: b, space: mvcc.SpaceConsulKV, config: byAge, last: 1},
		{base: b, space: mvcc.SpaceCatalog, config: byAge, last: 1},
		{base: b, space: mvcc.SpaceCA, config: control, level: controlLevel, last: 1},
		{base: b, space: mvcc.SpaceSystem, config: control, level: controlLevel, last: 1},
	}
}

// compactor compacts a space automatically, either periodically or by revision count, as etcd does.
// Every member samples its revision over time, but only the leader proposes compactions.
type compactor struct {
	*base
	space     mvcc.SpaceID
	config    AutoCompaction
	level     uint32 // the space is not compacted below this feature level
	samples   []sampled
	nextAt    time.Time // time of the next sample or the next revision count check
	compactAt time.Time // time of the next periodic compaction
	last      int64     // revision of the last applied compaction, so that a failed one is repeated
}

type sampled struct {
	at       time.Time
	revision int64
}

func (k *compactor) sample(now time.Time, leads bool) {
	how := k.config
	if how.Period <= 0 && how.Revisions <= 0 || now.Before(k.nextAt) {
		return
	}
	g := k.acquire()
	current := g.machine.Space(k.space).Revision()
	k.last = max(k.last, g.machine.Space(k.space).CompactRevision())
	leads = leads && g.machine.FeatureLevel() >= k.level
	g.release()
	if how.Revisions > 0 {
		if !k.nextAt.IsZero() && leads && current-how.Revisions > k.last {
			k.compact(current-how.Revisions, now)
		}
		k.nextAt = now.Add(revisionInterval)
		return
	}
	step := min(how.Period, maxCompactionStep)
	k.nextAt = now.Add(step / samplesPerPeriod)
	k.samples = append(k.samples, sampled{now, current})
	if k.compactAt.IsZero() {
		k.compactAt = now.Add(how.Period)
	}
	old := 0 // number of samples older than the period; the newest of these is the compaction target
	for old < len(k.samples) && now.Sub(k.samples[old].at) >= how.Period {
		old++
	}
	if old == 0 {
		return
	}
	target := k.samples[old-1].revision
	k.samples = k.samples[old-1:]
	if now.Before(k.compactAt) {
		return
	}
	if leads && target > k.last && !k.compact(target, now) {
		return // The next sample tries again, because a whole step of further history might not fit.
	}
	k.compactAt = now.Add(step)
}

// compact proposes a compaction at target. If an undo holds an earlier revision, it compacts only up to
// that revision, and returns false.
func (k *compactor) compact(target int64, now time.Time) bool {
	g := k.acquire()
	compaction, err := widestCompaction(g.machine, k.space, now)
	g.release()
	if err != nil {
		k.log.Error("failed to read the revisions that undos hold", "error", err)
		return false
	}

	compaction.Revision = min(compaction.Revision, target)
	if compaction.Revision > k.last {
		k.schedule(compaction)
	}
	return compaction.Revision == target
}

func (k *compactor) schedule(compaction *state.Compact) {
	revision := compaction.Revision
	k.log.Info("scheduled compaction", "space", k.space, "revision", revision)
	k.proposeInternal(compaction, func(r state.Result) {
		if r.Err != nil && !errors.Is(r.Err, mvcc.ErrCompacted) {
			k.log.Warn("scheduled compaction failed; the next compaction will cover these revisions", "space", k.space, "revision", revision, "error", r.Err)
		}
	})
}

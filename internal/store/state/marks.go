package state

import (
	"cmp"
	"encoding/binary"
	"math"
	"slices"

	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

// History has no timestamps, so the machine keeps a bounded map from time to revision. The first entry
// of each second writes a mark with the revisions that it found. See docs/formats/state.md.

// MarkLevel is the first feature level at which the machine writes marks.
const MarkLevel uint32 = 12

const (
	tableMark     = 'K' // ring, slot -> mark
	tableLastMark = 'k' // single row: time of the entry that wrote the latest mark, or afterRestore

	// afterRestore means that the machine's time is the time of another cluster's last entry.
	afterRestore = -1

	markSecond, markMinute, markHour = 1000, 60_000, 3_600_000 // in milliseconds
	// markSkew is the difference between the clocks of two leaders that does not count as a step back.
	markSkew = 2 * markSecond
)

// markRing holds the first mark of each of the latest periods. A new mark overwrites an old mark, so the
// map needs no deletions.
type markRing struct{ period, slots int64 }

func markRings() [3]markRing {
	return [...]markRing{{markSecond, 4096}, {markMinute, 2 * 24 * 60}, {markHour, 90 * 24}}
}

// mark states that the keyspaces had these revisions from one time until just before another.
type mark struct{ from, until, etcd, consul int64 }

func (k mark) encode() []byte {
	b := []byte{rowVersion}
	for _, v := range [...]int64{k.from, k.until, k.etcd, k.consul} {
		b = binary.AppendVarint(b, v)
	}
	return b
}

func (k mark) revision(space mvcc.SpaceID) int64 {
	if space == mvcc.SpaceConsulKV {
		return k.consul
	}
	return k.etcd
}

// compare orders marks as the log does, also if a clock was turned back between them.
func (k mark) compare(other mark) int {
	return cmp.Or(cmp.Compare(k.etcd+k.consul, other.etcd+other.consul), cmp.Compare(k.from, other.from))
}

func lastMarkKey() []byte { return []byte{machineSpace, tableLastMark} }

func setLastMark(b *storage.Batch, time int64) {
	b.Set(lastMarkKey(), binary.AppendVarint([]byte{rowVersion}, time))
}

// readLastMark returns 0 if no mark has been written.
func readLastMark(r storage.Reader) (int64, error) {
	value, ok, err := r.Get(lastMarkKey(), nil)
	if err != nil || !ok {
		return 0, err
	}
	d := rowDecoder(value)
	time := d.Varint()
	return time, d.rowErr(tableLastMark)
}

// lastEntryTime returns a time by which the latest entry was written, or math.MaxInt64 if that is
// unknown. The machine's time never goes back, so it stays ahead after a leader's clock was ahead.
func lastEntryTime(lastMark, machineTime int64) int64 {
	switch {
	case lastMark == afterRestore || machineTime == 0:
		return math.MaxInt64
	case lastMark == 0 || machineTime-lastMark < markSkew:
		return machineTime
	}
	return lastMark - lastMark%markSecond + markSecond - 1
}

// markTime writes a mark if the entry with the given time is the first entry of its second. It must be
// called before the entry changes the machine's time.
func (a *application) markTime(now int64) (err error) {
	if now/markSecond == a.clock.time/markSecond || now <= 0 || a.cluster.level < MarkLevel {
		return nil
	}
	if a.lastMark == 0 {
		if a.lastMark, err = readLastMark(a.m.engine); err != nil {
			return err
		}
	}
	last := a.lastMark
	if now/markSecond <= last/markSecond && last-now < markSkew {
		return nil
	}
	value := mark{
		from: min(lastEntryTime(last, a.clock.time), now), until: now,
		etcd: a.revision(mvcc.SpaceEtcd), consul: a.revision(mvcc.SpaceConsulKV),
	}.encode()
	for i, ring := range markRings() {
		if period := now / ring.period; period != last/ring.period {
			a.batch.Set(binary.BigEndian.AppendUint16([]byte{machineSpace, tableMark, byte(i)}, uint16(period%ring.slots)), value)
		}
	}
	a.lastMark = now
	setLastMark(a.batch, now)
	return nil
}

// revision returns the revision of a space, including the entries of the batch being built.
func (a *application) revision(id mvcc.SpaceID) int64 {
	if w := a.writers[id]; w != nil {
		return w.Revision()
	}
	return a.m.spaces[id].Revision()
}

// A Moment states that a keyspace had a revision at a time in Unix milliseconds.
type Moment struct{ Revision, Time int64 }

// RevisionsAround returns the nearest moments before and after a time in Unix milliseconds at which the
// marks know the revision of SpaceEtcd or SpaceConsulKV. At that time, the space had one of the two
// revisions or a revision in between. They may have been compacted.
//
// Both moments are zero if the marks do not reach back to time. after.Time is 0 if it is unknown.
func (s *Snapshot) RevisionsAround(space mvcc.SpaceID, time int64) (before, after Moment, err error) {
	marks, err := s.marks()
	if err != nil {
		return Moment{}, Moment{}, err
	}

	var best mark
	for _, k := range marks {
		if k.from <= time && k.compare(best) > 0 {
			best = k
		}
	}
	before = Moment{best.revision(space), min(time, max(best.from, best.until-1))}
	if best == (mark{}) || time-before.Time > markHour { // a mark that outlasted its ring says nothing about time
		return Moment{}, Moment{}, nil
	}

	later := slices.DeleteFunc(marks, func(k mark) bool { return k.compare(best) <= 0 })
	if slices.ContainsFunc(later, func(k mark) bool { return k.from < best.until }) {
		before.Time = best.from // until came from a clock that was ahead
	}
	if before.Time == time || len(later) == 0 {
		return before, before, nil
	}

	next := slices.MinFunc(later, mark.compare)
	after.Revision = next.revision(space)
	if next.from != math.MaxInt64 {
		after.Time = next.from
	}
	return before, after, nil
}

// marks returns the stored marks, and one mark for the time since the latest entry.
func (s *Snapshot) marks() ([]mark, error) {
	if s.info.Level < MarkLevel {
		return nil, nil
	}
	last, err := readLastMark(s.rows)
	if err != nil {
		return nil, err
	}
	consul, err := mvcc.OpenSpace(s.rows, mvcc.SpaceConsulKV)
	if err != nil {
		return nil, err
	}
	marks := []mark{{lastEntryTime(last, s.info.Time), math.MaxInt64, s.info.Revision, consul.Revision()}}
	err = readRows(s.rows, tableMark, func(_, value []byte) error {
		d := rowDecoder(value)
		marks = append(marks, mark{d.Varint(), d.Varint(), d.Varint(), d.Varint()})
		return d.rowErr(tableMark)
	})
	return marks, err
}

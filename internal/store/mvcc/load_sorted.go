package mvcc

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"

	"holdfast.dev/holdfast/internal/store/storage"
)

// AddAll has the same result as a call of Add for each version that source passes to add, but its
// cost per version does not grow with their number. It must precede all calls of Add. A version is
// needed only during the call of add. AddAll calls progress with sizes whose sum is the size of the
// keys and values.
//
// Add looks up each key, and rewrites scattered nodes of the index with each batch. AddAll instead
// sorts the versions by key, which puts each version after its predecessor. It then sorts the other
// rows, so that the engine receives every table in order.
func (l *Loader) AddAll(ctx context.Context, source func(add func(Version) error) error, progress func(int64)) error {
	if l.started {
		return errors.New("mvcc: AddAll follows Add")
	}
	if err := l.Flush(); err != nil {
		return err
	}
	s := sortedLoad{Loader: l, ctx: ctx, progress: progress, versions: l.e.NewSorter(l.sortBytes), others: l.e.NewSorter(l.sortBytes), nodes: l.e.NewBatch()}
	defer s.versions.Close()
	defer s.others.Close()
	defer s.nodes.Close()
	s.index = indexBuilder{id: l.s.id, b: s.nodes, limits: l.s.limits}
	if err := source(s.add); err != nil {
		return err
	}
	if err := s.versions.Each(s.storeVersion); err != nil {
		return err
	}
	s.versions.Close()
	if err := s.endKey(); err != nil {
		return err
	}
	if err := s.others.Each(s.storeOther); err != nil {
		return err
	}
	l.w.m.root, l.w.dirty = s.index.finish(), l.w.dirty || l.started
	if err := l.e.Apply(s.nodes); err != nil {
		return err
	}
	return l.Flush()
}

// sortedLoad holds the state of one AddAll call.
type sortedLoad struct {
	*Loader
	ctx      context.Context
	progress func(int64)
	rows     int // for the checks of ctx

	unreported, unlogged int64 // the progress that is left for the log rows, and their number

	// versions has the keys: prefix revision(8) sub(4). The values are: uv(length) header [value].
	versions *storage.Sorter
	// others has the rows of all other tables. A log row has the size that it makes obsolete instead of
	// the running sum, and a key event has no ordinal yet.
	others *storage.Sorter

	prefix, key []byte // of the last sorted version
	last        record // that version, without its value
	index       indexBuilder
	nodes       *storage.Batch // kept apart, as in Receiver
	k, v        []byte         // scratch space
}

// add passes a version to the sorter. A value above maxSmallValue is stored at once, because sorting
// it would cost more disk space and time than the engine saves.
func (s *sortedLoad) add(v Version) error {
	rec, err := v.record()
	if err == nil {
		err = s.advance(&v)
	}
	if err != nil {
		return err
	}
	s.progress(int64(len(v.Key)+len(v.Value)) / 4)
	s.k = binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(appendPrefix(s.k[:0], s.s.id, v.Key), uint64(rec.mod)), rec.sub)
	if s.v = binary.AppendUvarint(s.v[:0], uint64(rec.valueLen)); rec.live {
		s.v = appendHeader(s.v, &rec)
	}
	if rec.valueLen <= maxSmallValue {
		s.v = append(s.v, rec.value...)
	} else {
		rec.large = s.w.large
		putVersion(s.b, s.s.id, v.Key, &rec)
	}
	if err := s.versions.Add(s.k, s.v); err != nil {
		return err
	}
	return s.applyFull()
}

// applyFull applies each batch that is full.
func (s *sortedLoad) applyFull() error {
	if s.rows++; s.rows%cancelCheckRows == 0 && s.ctx.Err() != nil {
		return context.Cause(s.ctx)
	}
	return applyBatches(s.e, loadBytes, s.b, s.nodes)
}

// storeVersion writes a sorted version, and derives its other rows.
func (s *sortedLoad) storeVersion(row, value []byte) (err error) {
	prefix, stamp := row[:len(row)-stampLen], row[len(row)-stampLen:]
	if !bytes.Equal(prefix, s.prefix) {
		if err := s.endKey(); err != nil {
			return err
		}
		s.prefix, s.key, s.last = append(s.prefix[:0], prefix...), userKey(s.key[:0], prefix), record{}
	}
	valueLen, n := binary.Uvarint(value)
	rec := record{mod: int64(binary.BigEndian.Uint64(stamp)), sub: binary.BigEndian.Uint32(stamp[8:]), valueLen: int(valueLen)}
	if len(value) > n {
		if rec.value, err = rec.decodeHeader(value[n:]); err != nil {
			return err
		}
	}
	if rec.large = s.w.large && rec.valueLen > maxSmallValue; rec.valueLen <= maxSmallValue {
		putVersion(s.b, s.s.id, s.key, &rec)
	}
	cur := s.last
	if err := s.checkSuccessor(&rec, &cur); err != nil {
		return err
	}
	size := int64(len(s.key) + rec.valueLen)
	s.progress(size - size/4*2)
	s.unreported, s.unlogged = s.unreported+size/4, s.unlogged+1
	s.w.m.written += versionBytes(s.key, rec.valueLen)
	s.last, s.last.value = rec, nil

	var header [maxHeaderLen]byte
	log := s.w.logRowOf(s.key, &rec, &cur, header[:0])
	log.garbage = obsoleteBytes(s.key, &rec, &cur)
	s.k, s.v = appendStampKey(s.k[:0], s.s.id, tableLog, rec.mod, rec.sub), log.appendValue(s.v[:0])
	if err := s.others.Add(s.k, s.v); err != nil {
		return err
	}
	if rec.live != cur.live {
		event := keyEventRow{created: rec.live, key: s.key}
		s.k[1], s.v = tableKeyEvents, event.appendValue(s.v[:0])
		if err := s.others.Add(s.k, s.v); err != nil {
			return err
		}
	}
	return s.applyFull()
}

// endKey derives the rows that depend on the latest version of a key.
func (s *sortedLoad) endKey() error {
	if !s.last.live {
		return nil
	}
	s.k = appendLiveKey(s.k[:0], s.s.id, s.key)
	if err := s.others.Add(s.k, nil); err != nil || s.last.lease == 0 {
		return err
	}
	s.k = appendAttachedKey(s.k[:0], s.s.id, s.last.lease, s.key)
	return s.others.Add(s.k, nil)
}

// storeOther completes and writes a sorted row that is not a version.
func (s *sortedLoad) storeOther(row, value []byte) error {
	switch m := &s.w.m; row[1] {
	case tableLive:
		s.index.addKey(row[2:])
	case tableLog:
		share := s.unreported / s.unlogged
		s.unreported, s.unlogged = s.unreported-share, s.unlogged-1
		s.progress(share)
		var log logRow
		if err := log.decode(row, value); err != nil {
			return err
		}
		if m.garbage += log.garbage; log.rev <= m.compacted {
			m.freed = m.garbage
		}
		log.garbage = m.garbage
		s.v = log.appendValue(s.v[:0])
		value = s.v
	case tableKeyEvents:
		var event keyEventRow
		if err := event.decode(value); err != nil {
			return err
		}
		m.ordinal++
		event.ordinal = m.ordinal
		s.v = event.appendValue(s.v[:0])
		value = s.v
	}
	s.b.Set(row, value)
	return s.applyFull()
}

package mvcc

import (
	"cmp"

	"holdfast.dev/holdfast/internal/store/storage"
)

// Sweep removes rows that the published compaction has made unreachable. Sweep processes at most
// budget rows of the revision log and reports whether work remains. Sweep may run concurrently with
// readers and a Writer. Its progress is stored in the engine, is local to this member, and does not
// affect query results.
func (s *Space) Sweep(e *storage.Engine, budget int) (more bool, err error) {
	s.sweepMu.Lock()
	defer s.sweepMu.Unlock()
	compacted := s.CompactRevision()
	var mark sweepMark
	var buf [3]byte
	markKey := appendMetaKey(buf[:0], s.id, 's')
	row, ok, err := e.Get(markKey, nil)
	if err == nil && ok {
		err = mark.decode(row)
	}
	if err != nil || mark.cut >= compacted {
		return false, err
	}
	target := compacted
	if mark.rev != 0 && mark.target > mark.cut { // finish the current target first; restarting for every new compaction could delay the removal of log rows indefinitely
		target = mark.target
	}
	b := e.NewBatch()
	more, err = s.sweepInto(e, b, &mark, sweepTo{target, budget})
	if err == nil {
		b.Set(markKey, mark.append(nil))
		if more {
			// gofail: var compactBeforeCommitBatch struct{}
		}
		err = e.Apply(b)
		if more {
			// gofail: var compactAfterCommitBatch struct{}
		} else {
			// gofail: var compactAfterSetFinishedCompact struct{}
		}
	}
	if err == nil && !more {
		s.swept.Store(target)
		more = target < compacted
	}
	return more && err == nil, cmp.Or(err, b.Close())
}

// Swept returns the revision of the last compaction that has been fully swept since the space was
// opened, or 0 if there is none.
func (s *Space) Swept() int64 { return s.swept.Load() }

// sweepTo holds the limits of one Sweep call.
type sweepTo struct {
	compacted int64
	budget    int
}

func (s *Space) sweepInto(e *storage.Engine, b *storage.Batch, mark *sweepMark, to sweepTo) (more bool, err error) {
	span := tableSpan(s.id, tableLog)
	if mark.rev == 0 { // reprocess the rows of the previous compact revision; see below
		span.Start = appendStampKey(nil, s.id, tableLog, mark.cut, 0)
	} else {
		span.Start = append(appendStampKey(nil, s.id, tableLog, mark.rev, mark.sub), 0)
	}
	mark.target = to.compacted
	span.End = appendStampKey(nil, s.id, tableLog, to.compacted+1, 0)
	it, err := e.NewIter(span)
	if err != nil {
		return false, err
	}
	var key []byte
	for ok := it.First(); ok; ok = it.Next() {
		if to.budget--; to.budget < 0 {
			more = true
			break
		}
		var row logRow
		if err := row.decode(it.Key(), it.Value()); err != nil {
			return false, cmp.Or(err, it.Close())
		}
		mark.rev, mark.sub = row.rev, row.sub
		if row.rev == to.compacted && row.hasPrev && row.prevRev == row.rev {
			// Events at the compact revision are still readable, so keep its versions for now,
			// along with the versions that shadow them.
			continue
		}
		if row.hasPrev {
			key = append(appendVersionKey(key[:0], s.id, row.key, row.prevRev, row.prevSub), row.prevHeader...)
			var prev record
			if len(row.prevHeader) == 0 {
				b.Delete(key)
			} else if err := prev.decodeLarge(row.prevHeader); err != nil {
				return false, cmp.Or(err, it.Close())
			} else {
				b.DeleteSized(key, prev.valueLen)
			}
		}
		if row.deleted { // no older version remains, so the tombstone is unnecessary
			key = appendVersionKey(key[:0], s.id, row.key, row.rev, row.sub)
			b.Delete(key)
		}
	}
	if err := it.Close(); err != nil || more {
		return more, err
	}
	// Keep the rows of the compact revision itself, because a watch may start there.
	b.DeleteRange(storage.Span{
		Start: appendStampKey(nil, s.id, tableLog, mark.cut, 0), End: appendStampKey(nil, s.id, tableLog, to.compacted, 0),
	})
	b.DeleteRange(storage.Span{
		Start: appendStampKey(nil, s.id, tableKeyEvents, mark.cut, 0),
		End:   appendStampKey(nil, s.id, tableKeyEvents, to.compacted+1, 0),
	})
	// gofail: var compactBeforeSetFinishedCompact struct{}
	*mark = sweepMark{cut: to.compacted, target: to.compacted}
	return false, nil
}

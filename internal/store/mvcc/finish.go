package mvcc

import (
	"cmp"
	"fmt"
	"slices"

	"holdfast.dev/holdfast/internal/store/storage"
)

// Compact makes revisions below rev unreadable. It returns ErrCompacted if those revisions have
// already been compacted, and ErrFutureRevision if rev is in the future.
func (w *Writer) Compact(rev int64) error {
	switch {
	case rev <= w.m.compacted:
		return ErrCompacted
	case rev > w.m.revision:
		return ErrFutureRevision
	}
	freed, err := w.garbageAt(rev)
	if err != nil {
		return err
	}
	w.m.compacted, w.m.freed, w.dirty = rev, freed, true
	return nil
}

// garbageAt returns the total size of the versions that were obsolete at rev.
func (w *Writer) garbageAt(rev int64) (int64, error) {
	if rev > w.base.revision {
		return w.history[w.position(rev)].garbage, nil
	}
	it, err := w.pointIter()
	if err != nil {
		return 0, err
	}
	return loggedGarbage(it, w.s.id, rev)
}

// position returns the index in w.history of a revision that the batch has written.
func (w *Writer) position(rev int64) int {
	i, _ := slices.BinarySearchFunc(w.history, rev, func(h revisionEnd, rev int64) int { return cmp.Compare(h.revision, rev) })
	return i
}

// loggedGarbage is garbageAt for a stored revision above the compact revision.
func loggedGarbage(it *storage.Iterator, id SpaceID, rev int64) (int64, error) {
	if !it.SeekLT(appendStampKey(nil, id, tableLog, rev+1, 0)) || !inTable(it.Key(), id, tableLog) {
		return 0, it.Err() // nothing was written up to rev
	}
	var row logRow
	if err := row.decode(it.Key(), it.Value()); err != nil {
		return 0, err
	}
	if row.rev != rev {
		return 0, corrupt(tableLog, "revision missing")
	}
	return row.garbage, nil
}

// Finish completes the batch and returns its events. Afterward, the writer may only be passed to
// Publish.
func (w *Writer) Finish() ([]RevisionEvents, error) {
	if w.sub > 0 {
		return nil, fmt.Errorf("mvcc: Finish called during a request")
	}
	if err := w.finishNet(); err != nil {
		return nil, err
	}
	if w.dirty {
		var buf [3]byte
		w.seek = w.m.append(w.seek[:0])
		w.b.Set(appendMetaKey(buf[:0], w.s.id, 'r'), w.seek)
	}
	if err := w.close(); err != nil {
		return nil, err
	}
	w.finished = true
	return w.takeEvents(), nil
}

// takeEvents returns the events of the batch's revisions.
func (w *Writer) takeEvents() []RevisionEvents {
	unpacked, all := w.events, w.events
	w.lastLen, w.events = len(unpacked), nil
	if len(w.history) == 0 {
		return nil
	}
	if w.packed.n > 0 {
		all = make([]Event, len(unpacked)+w.packed.n)
	}
	out := make([]RevisionEvents, len(w.history))
	start := 0
	for i, h := range w.history {
		out[i] = RevisionEvents{Revision: h.revision, Events: all[start:h.events:h.events]}
		start = h.events
	}
	if w.packed.n == 0 {
		return out
	}
	for _, d := range w.packed.all() {
		out[w.position(d.rev)].Events[d.sub] = Event{Type: EventDelete, KV: KV{Key: d.key, ModRevision: d.rev}, PrevRevision: d.prevRev}
	}
	for i := range all {
		if all[i].KV.ModRevision == 0 {
			all[i], unpacked = unpacked[0], unpacked[1:]
		}
	}
	return out
}

// finishNet writes the rows that depend only on the net effect of the batch: live keys, their
// index, and lease attachments. It also adds all rows of the packed deletions.
func (w *Writer) finishNet() error {
	var changed []liveChange
	for i := range w.overlay.entries {
		t := &w.overlay.entries[i]
		if t.head == 0 {
			continue
		}
		now := &w.overlay.versions[t.head-1].record
		if now.lease != t.base.lease {
			w.moveLease(t.key, t.base.lease, now.lease)
		}
		if now.live != t.base.live {
			changed = append(changed, liveChange{key: t.key, created: now.live})
		}
	}
	slices.SortFunc(changed, func(a, b liveChange) int { return compareKeys(a.key, b.key) })
	for i := range changed {
		c := &changed[i]
		if c.created {
			k, _ := w.b.Reserve(2+len(c.key), 0)
			appendLiveKey(k[:0], w.s.id, c.key)
		} else {
			w.seek = appendLiveKey(w.seek[:0], w.s.id, c.key)
			w.b.Delete(w.seek)
		}
	}
	if w.packed.n > 0 {
		w.packed.sort()
		w.b.AddSorted(w.packed.rows(w.s.id))
		changed = w.withPacked(changed)
	}
	if len(changed) == 0 {
		return nil
	}
	return w.updateIndex(changed)
}

// withPacked merges the packed deletions into the overlay's changes, which are sorted by key.
func (w *Writer) withPacked(changed []liveChange) []liveChange {
	all := make([]liveChange, 0, len(changed)+w.packed.n)
	for _, d := range w.packed.within(storage.Span{}) {
		for ; len(changed) > 0 && compareKeys(changed[0].key, d.key) < 0; changed = changed[1:] {
			all = append(all, changed[0])
		}
		if !d.adopted {
			all = append(all, liveChange{key: d.key})
		}
	}
	return append(all, changed...)
}

package mvcc

import (
	"fmt"

	"holdfast.dev/holdfast/internal/store/storage"
)

// Advance raises a space's revision without a write and compacts the space at the new revision.
// Advance is used on a state that was restored from a backup and is not being served yet. Clients
// may have seen revisions that are missing from the backup, so the next revision must exceed all of
// those revisions. The compaction makes watches from older revisions fail, which forces clients to
// relist.
func Advance(r storage.Reader, b *storage.Batch, id SpaceID, revision int64) error {
	m := freshMeta()
	var buf [3]byte
	key := appendMetaKey(buf[:0], id, 'r')
	row, ok, err := r.Get(key, nil)
	if err == nil && ok {
		err = m.decode(row)
	}
	if err != nil {
		return fmt.Errorf("mvcc: advance space %d: %w", id, err)
	}
	if revision <= m.revision {
		return fmt.Errorf("mvcc: space %d is already at revision %d", id, m.revision)
	}
	m.revision, m.compacted, m.freed = revision, revision, m.garbage
	b.Set(key, m.append(nil))
	return nil
}

// Advance is like the function Advance, for a space that is open. It must be called between two
// requests, with a revision above the current revision.
func (w *Writer) Advance(revision int64) {
	w.m.revision = revision
	w.m.compacted = revision
	w.m.freed = w.m.garbage
	w.dirty = true
}

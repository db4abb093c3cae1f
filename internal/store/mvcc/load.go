package mvcc

import (
	"cmp"
	"errors"
	"fmt"

	"holdfast.dev/holdfast/internal/store/storage"
)

// ErrHistory means that the history being loaded is missing revisions or versions.
var ErrHistory = errors.New("revisions or versions are missing")

// Version is a change to a key imported from another store, with that store's revisions.
type Version struct {
	KV      // CreateRevision, Version and Lease are unset for a deletion
	Sub     uint32
	Deleted bool
}

// Loader populates a new space with versions from another store, in revision order, before the
// space is served. The history must be complete after the compact revision; earlier versions may be
// missing. Added versions become visible to readers after Flush.
type Loader struct {
	e   *storage.Engine
	s   *Space
	b   *storage.Batch
	w   *Writer
	sub uint32 // sub-revision of the latest version

	compacted int64 // compact revision of the source store
	sortBytes int   // memory budget of each sort in AddAll
	started   bool  // the space's revision is the revision of the last added version
}

const (
	loadBytes = 2 << 20 // a batch is flushed at this size, at which its memory can still be reused
	loadRows  = 20_000  // a batch is also flushed when it holds this many versions
)

// NewLoader returns a Loader for an empty space. The history may have gaps up to the revision
// compacted, which is -1 if the source was never compacted.
func NewLoader(e *storage.Engine, id SpaceID, compacted int64) (*Loader, error) {
	s, err := OpenSpace(e, id)
	if err != nil {
		return nil, err
	}
	if s.Revision() != 1 || s.Keys() != 0 {
		return nil, fmt.Errorf("mvcc: space %d is not empty", id)
	}
	l := &Loader{e: e, s: s, b: e.NewBatch(), compacted: compacted, sortBytes: storage.SortBytes}
	l.startBatch()
	return l, nil
}

// startBatch replaces the writer. The engine separates values exactly if the feature level permits
// large rows.
func (l *Loader) startBatch() {
	l.w = l.s.NewWriter(l.e, l.b)
	if l.e.SeparatesValues() {
		l.w.UseLargeRows()
	}
}

// Space returns the space, which reflects everything added before the last Flush.
func (l *Loader) Space() *Space { return l.s }

// Revision returns the revision of the newest version.
func (l *Loader) Revision() int64 { return l.w.m.revision }

// Add adds a version. Its key and value must not be modified before the next Flush. Add returns
// ErrHistory if v does not follow the previous version.
func (l *Loader) Add(v Version) error {
	rec, err := v.record()
	if err != nil {
		return err
	}
	if l.b.Bytes() >= loadBytes || len(l.w.overlay.versions) >= loadRows {
		if err := l.Flush(); err != nil {
			return err
		}
	}
	w := l.w
	n, err := w.touch(v.Key, false)
	if err != nil {
		return err
	}
	cur := *w.overlay.current(&w.overlay.entries[n])
	if err := l.checkSuccessor(&rec, &cur); err != nil {
		return err
	}
	if err := l.advance(&v); err != nil {
		return err
	}
	w.m.written += versionBytes(v.Key, rec.valueLen)
	w.m.garbage += obsoleteBytes(v.Key, &rec, &cur)
	w.writeVersion(v.Key, &rec, &cur)
	w.sub, w.events = 0, w.events[:0] // there are no watchers during a load
	w.overlay.push(&w.overlay.entries[n], rec)
	return nil
}

// advance moves the space to the revision of v, or returns ErrHistory if v cannot be the next version.
func (l *Loader) advance(v *Version) error {
	m := &l.w.m
	if v.ModRevision > l.compacted {
		l.reachCompacted()
	}
	next := v.ModRevision == m.revision+1 && v.Sub == 0 || l.started && v.ModRevision == m.revision && v.Sub == l.sub+1
	later := v.ModRevision > m.revision || l.started && v.ModRevision == m.revision && v.Sub > l.sub
	if !next && !(later && v.ModRevision <= l.compacted) {
		return fmt.Errorf("%w: revision %d.%d follows revision %d.%d", ErrHistory, v.ModRevision, v.Sub, m.revision, l.sub)
	}
	m.revision, l.sub, l.started = v.ModRevision, v.Sub, true
	return nil
}

// reachCompacted marks the space as compacted, after the last version up to the compact revision.
func (l *Loader) reachCompacted() {
	m := &l.w.m
	if m.compacted >= l.compacted {
		return
	}
	if m.revision < l.compacted {
		m.revision, l.started = l.compacted, false
	}
	m.compacted, m.freed, l.w.dirty = l.compacted, m.garbage, true
}

// record returns v with its original revisions.
func (v *Version) record() (record, error) {
	rec := record{mod: v.ModRevision, sub: v.Sub}
	if v.Deleted {
		return rec, nil
	}
	rec.live, rec.create, rec.version, rec.lease = true, v.CreateRevision, v.Version, v.Lease
	rec.value, rec.valueLen, rec.hasValue = v.Value, len(v.Value), true
	if rec.create < 1 || rec.create > rec.mod || rec.version < 1 {
		return rec, fmt.Errorf("%w: revision %d has version %d, created at %d", ErrHistory, rec.mod, rec.version, rec.create)
	}
	return rec, nil
}

// checkSuccessor returns ErrHistory if a version of a key is missing between cur and rec, although no
// compaction can have removed it.
func (l *Loader) checkSuccessor(rec, cur *record) error {
	if rec.mod > l.compacted && !follows(rec, cur) {
		return fmt.Errorf("%w: revision %d does not follow revision %d of the same key", ErrHistory, rec.mod, cur.mod)
	}
	return nil
}

// obsoleteBytes returns the size that becomes obsolete when rec replaces cur.
func obsoleteBytes(key []byte, rec, cur *record) (n int64) {
	if !rec.live {
		n += versionBytes(key, 0)
	}
	if cur.live {
		n += versionBytes(key, cur.valueLen)
	}
	return n
}

// follows reports whether rec can be the next change of a key after cur.
func follows(rec, cur *record) bool {
	switch {
	case !rec.live:
		return cur.live
	case cur.live:
		return rec.create == cur.create && rec.version == cur.version+1
	}
	return rec.create == rec.mod && rec.version == 1
}

// Lease adds a lease or updates its remaining TTL.
func (l *Loader) Lease(lease Lease) { l.w.writeLease(lease) }

// DropLease removes a lease whose keys have already been deleted.
func (l *Loader) DropLease(id int64) {
	l.w.cacheLease(id, leaseState{})
	l.b.Delete(appendLeaseKey(nil, l.s.id, id))
}

// Flush writes the added versions and makes them visible to readers of Space.
func (l *Loader) Flush() error {
	if _, err := l.w.Finish(); err != nil {
		return err
	}
	if err := l.e.Apply(l.b); err != nil {
		return err
	}
	l.s.Publish(l.w)
	l.b.Reset()
	l.startBatch()
	return nil
}

// Close finishes the load. The space is then complete up to the latest version or the compact
// revision, whichever is higher.
func (l *Loader) Close() error {
	l.reachCompacted()
	return cmp.Or(l.Flush(), l.Abandon())
}

// Abandon releases the loader's resources and discards everything added since the last Flush.
func (l *Loader) Abandon() error { return cmp.Or(l.w.close(), l.b.Close()) }

package mvcc

import (
	"cmp"

	"holdfast.dev/holdfast/internal/store/storage"
)

// Versions reads single versions from one state of a space. It makes the previous versions of many
// events cheap, because it opens only one iterator.
type Versions struct {
	s                    *Space
	it                   *storage.Iterator
	published, compacted int64
	arena                arena
}

// Versions returns a reader for the state of r. The caller must close it.
func (s *Space) Versions(r storage.Reader) (*Versions, error) {
	published := s.Revision()
	it, err := r.NewIter(storage.Span{})
	if err != nil {
		return nil, err
	}
	m, err := readMeta(it, s.id)
	if err != nil {
		return nil, cmp.Or(err, it.Close())
	}
	return &Versions{s: s, it: it, published: published, compacted: m.compacted}, nil
}

// Close releases the state.
func (v *Versions) Close() error { return v.it.Close() }

// Previous returns the version that e has replaced, as clients saw it. It returns false if there is no
// such version, or if it has been compacted.
func (v *Versions) Previous(e *Event) (KV, bool, error) {
	switch rev := e.KV.ModRevision; {
	case e.PrevRevision == 0:
		return KV{}, false, nil
	case e.PrevRevision != rev:
		return v.At(e.KV.Key, e.PrevRevision)
	case rev <= v.compacted:
		return KV{}, false, nil
	default: // the replaced version was written in the same transaction, and was never visible
		var rec record
		if err := v.s.readKey(v.it, e.KV.Key, rev-1, &rec, true); err != nil || !rec.live {
			return KV{}, false, err
		}
		rec.value = v.arena.copy(rec.value)
		return rec.kv(e.KV.Key), true, nil
	}
}

// At returns the version of key that was written at modRevision. It returns false if there is no
// such version, if that change was a deletion, or if the version had already been replaced at the
// compact revision. A replaced version is not readable at any revision, even if Sweep has not
// removed it yet.
func (v *Versions) At(key []byte, modRevision int64) (KV, bool, error) {
	if modRevision > v.published {
		return KV{}, false, nil
	}
	// An older version is readable only if it is the latest version at the compact revision.
	var rec record
	if err := v.s.readKey(v.it, key, max(modRevision, v.compacted), &rec, true); err != nil || !rec.live || rec.mod != modRevision {
		return KV{}, false, err
	}
	rec.value = v.arena.copy(rec.value)
	return rec.kv(key), true, nil
}

package mvcc

import (
	"bytes"
	"cmp"
	"math"

	"holdfast.dev/holdfast/internal/store/storage"
)

// Members at the same log index have the same readable data, but not the same rows. The nodes of the
// counted index depend on how entries were batched, and the remains of a compaction depend on the
// progress of Sweep. Such local rows fit only the other rows of the same member. A copy of a state
// can contain the rows of several members, either directly or because it descends from a state that
// an earlier release assembled. A Receiver therefore never trusts local rows.

// Receiver stores a copy of the rows of one or more spaces in an empty engine. It rebuilds the
// counted index, drops the progress of Sweep, and removes the versions that a complete Sweep would
// have removed.
type Receiver struct {
	e       *storage.Engine
	rows    *storage.Batch
	nodes   *storage.Batch // kept apart, so that the tables that are flushed from rows rarely overlap
	limits  indexLimits
	unswept [SpaceSystem + 1]int64 // compact revision of each space that has versions to remove

	// These fields describe the space that is being received.
	id       SpaceID
	meta     *meta // nil until the meta row arrives
	index    indexBuilder
	versions versionChain
	unneeded int64 // lowest compact revision that makes one of the received versions unneeded
}

// NewReceiver returns a Receiver that writes to e. The caller must close it.
func NewReceiver(e *storage.Engine) *Receiver {
	return &Receiver{e: e, rows: e.NewBatch(), nodes: e.NewBatch(), limits: indexLimits{maxLeaf, maxFanout}}
}

// Add adds a row of one of the Spaces. Keys must arrive in ascending order, and must have at least
// two bytes.
func (r *Receiver) Add(key, value []byte) error {
	if id := SpaceID(key[0]); id != r.id {
		if err := r.endSpace(); err != nil {
			return err
		}
		r.id, r.meta, r.unneeded = id, nil, neverObsolete
		r.index = indexBuilder{id: id, b: r.nodes, limits: r.limits}
	}
	switch key[1] {
	case tableVersions:
		if err := r.versions.next(copiedRow{key, value}); err != nil {
			return err
		}
		r.unneeded = min(r.unneeded, r.versions.unneeded())
	case tableLive:
		r.index.addKey(key[2:])
	case tableIndex:
		return nil
	case tableMeta:
		if !isMetaKey(key) {
			return nil
		}
		r.meta = new(meta)
		return r.meta.decode(value)
	}
	r.rows.Set(key, value)
	return r.flush(loadBytes)
}

func (r *Receiver) flush(size int) error { return applyBatches(r.e, size, r.rows, r.nodes) }

// applyBatches applies and resets each batch that has reached the given size.
func applyBatches(e *storage.Engine, size int, batches ...*storage.Batch) error {
	for _, b := range batches {
		if b.Bytes() < size {
			continue
		}
		if err := e.Apply(b); err != nil {
			return err
		}
		b.Reset()
	}
	return nil
}

// endSpace writes the index and the meta row of the space that is being received.
func (r *Receiver) endSpace() error {
	if r.meta == nil { // the space has never had a revision, but it can have leases
		if len(r.index.open) > 0 {
			return corrupt(tableMeta, "row missing")
		}
		return nil
	}
	r.meta.root = r.index.finish()
	r.rows.Set(appendMetaKey(nil, r.id, 'r'), r.meta.append(nil))
	if r.unneeded <= r.meta.compacted {
		r.unswept[r.id] = r.meta.compacted
	}
	return nil
}

// Finish completes the copy. It may have to read all versions again, which would block the sender
// if it happened during Add. The rows are durable only after the engine is flushed.
func (r *Receiver) Finish() error {
	if err := cmp.Or(r.endSpace(), r.flush(0)); err != nil {
		return err
	}
	for id, compacted := range r.unswept {
		if compacted <= 0 {
			continue
		}
		if err := r.prune(SpaceID(id), compacted); err != nil {
			return err
		}
	}
	return nil
}

// prune removes the versions that a compaction has made unneeded. Sweep might not find them, because
// the rows of the revision log that refer to them may be missing.
func (r *Receiver) prune(id SpaceID, compacted int64) error {
	it, err := r.e.NewIter(tableSpan(id, tableVersions))
	if err != nil {
		return err
	}
	var chain versionChain
	for ok := it.First(); ok && err == nil; ok = it.Next() {
		if err = chain.next(it); err != nil || chain.unneeded() > compacted {
			continue
		}
		if chain.rec.large {
			r.rows.DeleteSized(it.Key(), chain.rec.valueLen)
		} else {
			r.rows.Delete(it.Key())
		}
		err = r.flush(loadBytes)
	}
	if err = cmp.Or(err, it.Close()); err != nil {
		return err
	}
	r.rows.DeleteRange(storage.Span{Start: tableSpan(id, tableLog).Start, End: appendStampKey(nil, id, tableLog, compacted, 0)})
	return r.flush(0)
}

// Close releases the receiver's memory.
func (r *Receiver) Close() error { return cmp.Or(r.rows.Close(), r.nodes.Close()) }

// neverObsolete is the value of versionChain.obsolete for the current version of a key.
const neverObsolete = math.MaxInt64

// versionChain follows the rows of the table of versions, in which the versions of each key are
// ordered from the newest to the oldest.
type versionChain struct {
	prefix   []byte
	rec      record // the last version that was read
	obsolete int64  // revision from which rec is not readable anymore
}

// next reads the version at it.
func (c *versionChain) next(it row) error {
	key, newer := it.Key(), c.rec
	prefix := key[:Split(key)]
	if err := c.rec.read(key[len(prefix):], it, false); err != nil {
		return err
	}
	switch {
	case !bytes.Equal(prefix, c.prefix):
		c.prefix, c.obsolete = append(c.prefix[:0], prefix...), neverObsolete
	case newer.mod == c.rec.mod && newer.sub == c.rec.sub:
		return corrupt(tableVersions, "duplicate version")
	case newer.live && c.rec.live && newer.create > c.rec.mod:
		c.obsolete = 0 // the key was deleted in between, and Sweep has removed the tombstone
	default:
		c.obsolete = min(c.obsolete, newer.mod)
	}
	if !c.rec.live {
		c.obsolete = min(c.obsolete, c.rec.mod)
	}
	return nil
}

// unneeded returns the lowest compact revision at which the last version can be removed. The events
// of the compact revision itself remain readable, so its versions are kept.
func (c *versionChain) unneeded() int64 {
	if c.obsolete == c.rec.mod {
		return c.obsolete + 1
	}
	return c.obsolete
}

// copiedRow is a row that is not read from an iterator.
type copiedRow struct{ key, value []byte }

func (r copiedRow) Key() []byte   { return r.key }
func (r copiedRow) Value() []byte { return r.value }
func (r copiedRow) Err() error    { return nil }

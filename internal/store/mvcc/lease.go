package mvcc

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"slices"

	"holdfast.dev/holdfast/internal/base/ordered"
	"holdfast.dev/holdfast/internal/store/storage"
)

// Lease is one lease in the replicated state. Times are in seconds.
type Lease struct {
	ID        int64
	TTL       int64
	Remaining int64 // remaining TTL at the last checkpoint; 0 means the full TTL
}

func (l *Lease) append(dst []byte) []byte {
	return binary.AppendVarint(binary.AppendVarint(dst, l.TTL), l.Remaining)
}

func (l *Lease) decode(row, value []byte) error {
	if len(row) != 10 {
		return corrupt(tableLeases, "key")
	}
	ttl, n := binary.Varint(value)
	if n <= 0 {
		return corrupt(tableLeases, "ttl")
	}
	remaining, m := binary.Varint(value[n:])
	if m <= 0 {
		return corrupt(tableLeases, "remaining")
	}
	*l = Lease{ID: int64(binary.BigEndian.Uint64(row[2:]) ^ (1 << 63)), TTL: ttl, Remaining: remaining}
	return nil
}

// leaseState is the state of a lease in a batch.
type leaseState struct {
	Lease
	exists bool
}

// Leases returns up to limit leases with ID >= from, in ID order. If limit <= 0, it returns all of
// them.
func (s *Space) Leases(r storage.Reader, from int64, limit int) (leases []Lease, err error) {
	it, err := r.NewIter(tableSpan(s.id, tableLeases))
	if err != nil {
		return nil, err
	}
	for ok := it.SeekGE(appendLeaseKey(nil, s.id, from)); ok && (limit <= 0 || len(leases) < limit); ok = it.NextPrefix() {
		var l Lease
		if err = l.decode(it.Key(), it.Value()); err != nil {
			break
		}
		leases = append(leases, l)
	}
	if cerr := it.Close(); err == nil {
		err = cerr
	}
	return leases, err
}

// LeaseInfo returns the lease with the given ID.
func (s *Space) LeaseInfo(r storage.Reader, id int64) (Lease, bool, error) {
	key := appendLeaseKey(nil, s.id, id)
	row, ok, err := r.Get(key, nil)
	if err != nil || !ok {
		return Lease{}, false, err
	}
	var l Lease
	err = l.decode(key, row)
	return l, err == nil, err
}

// LeaseKeys returns the keys attached to a lease, in key order.
func (s *Space) LeaseKeys(r storage.Reader, id int64) (keys [][]byte, err error) {
	var a arena
	err = s.EachLeaseKey(r, id, func(key []byte) error {
		keys = append(keys, a.copy(key))
		return nil
	})
	return keys, err
}

// SkipTo, returned by the callback of EachLeaseKey, skips the keys below Key. Key must be above
// the current key. A nil Key skips all remaining keys.
type SkipTo struct{ Key []byte }

// Error implements error.
func (*SkipTo) Error() string { return "mvcc: skip keys" }

// skips reports whether s, which may be nil, excludes key.
func (s *SkipTo) skips(key []byte) bool {
	return s != nil && (s.Key == nil || bytes.Compare(key, s.Key) < 0)
}

// EachLeaseKey calls f for the keys attached to a lease, in key order, until f returns an error other
// than SkipTo. The key is valid only during the call.
func (s *Space) EachLeaseKey(r storage.Reader, id int64, f func(key []byte) error) error {
	it, err := r.NewIter(storage.Span{})
	if err != nil {
		return err
	}
	err = s.attached(it, id, f)
	return cmp.Or(err, it.Close())
}

// attached calls f for every key attached to a lease in the iterator's state. It leaves the
// iterator's bounds modified.
func (s *Space) attached(it *storage.Iterator, id int64, f func(key []byte) error) error {
	start := appendAttachedKey(nil, s.id, id, nil)
	it.SetBounds(storage.Span{Start: start, End: ordered.PrefixEnd(start)})
	for ok := it.First(); ok; {
		err := f(it.Key()[len(start):])
		switch skip, skips := errors.AsType[*SkipTo](err); {
		case skips:
			ok = skip.Key != nil && it.SeekGE(appendAttachedKey(nil, s.id, id, skip.Key))
		case err != nil:
			return err
		default:
			ok = it.NextPrefix()
		}
	}
	return it.Err()
}

// Lease returns a lease, including the batch's pending changes.
func (w *Writer) Lease(id int64) (Lease, bool, error) {
	if l, ok := w.leases[id]; ok {
		return l.Lease, l.exists, nil
	}
	it, err := w.pointIter()
	if err != nil {
		return Lease{}, false, err
	}
	state := leaseState{}
	w.seek = appendLeaseKey(w.seek[:0], w.s.id, id)
	if it.SeekPrefixGE(w.seek) {
		if err := state.decode(it.Key(), it.Value()); err != nil {
			return Lease{}, false, err
		}
		state.exists = true
	} else if err := it.Err(); err != nil {
		return Lease{}, false, err
	}
	w.cacheLease(id, state)
	return state.Lease, state.exists, nil
}

func (w *Writer) cacheLease(id int64, state leaseState) {
	if w.leases == nil {
		w.leases = make(map[int64]leaseState)
	}
	w.leases[id] = state
}

func (w *Writer) writeLease(l Lease) {
	w.cacheLease(l.ID, leaseState{l, true})
	w.b.Set(appendLeaseKey(nil, w.s.id, l.ID), l.append(nil))
}

// GrantLease creates a lease, or returns ErrLeaseExists. It does not create a revision.
func (w *Writer) GrantLease(id, ttl int64) error {
	if _, ok, err := w.Lease(id); err != nil {
		return err
	} else if ok {
		return ErrLeaseExists
	}
	w.writeLease(Lease{ID: id, TTL: ttl})
	return nil
}

// CheckpointLease records the remaining TTL of a lease in seconds, or returns ErrLeaseNotFound. It
// does not create a revision.
func (w *Writer) CheckpointLease(id, remaining int64) error {
	l, ok, err := w.Lease(id)
	if err != nil {
		return err
	}
	if !ok {
		return ErrLeaseNotFound
	}
	l.Remaining = remaining
	w.writeLease(l)
	return nil
}

// RevokeLease removes a lease and deletes its keys, in key order, all in the revision of the
// request. It returns ErrLeaseNotFound if there is no such lease.
func (w *Writer) RevokeLease(id int64) (deleted int64, err error) {
	_, ok, err := w.Lease(id)
	if err != nil {
		return 0, err
	}
	if !ok {
		return 0, ErrLeaseNotFound
	}
	var copies arena
	err = w.EachLeaseKey(id, func(key []byte) error {
		cur, err := w.leased(key)
		if err == nil {
			w.deleteKey(key, &cur, &copies)
			w.deletes++
			deleted++
		}
		return err
	})
	if err != nil {
		return 0, err
	}
	w.cacheLease(id, leaseState{})
	w.b.Delete(appendLeaseKey(nil, w.s.id, id))
	return deleted, nil
}

// leased returns the latest version of a key that EachLeaseKey has found.
func (w *Writer) leased(key []byte) (cur record, err error) {
	if n, _ := w.overlay.find(key); n >= 0 {
		cur = *w.overlay.current(&w.overlay.entries[n])
	} else if cur, err = w.stored(key, false); err != nil {
		return cur, err
	}
	if !cur.live {
		return cur, corrupt(tableAttached, "key does not exist")
	}
	return cur, nil
}

// EachLeaseKey is like Space.EachLeaseKey, but includes the batch's pending changes.
func (w *Writer) EachLeaseKey(id int64, f func(key []byte) error) error {
	it, err := w.walkIter()
	if err != nil {
		return err
	}
	var written [][]byte // keys whose version in the batch has the lease
	for i := range w.overlay.entries {
		if t := &w.overlay.entries[i]; t.head != 0 && w.overlay.current(t).lease == id {
			written = append(written, t.key)
		}
	}
	slices.SortFunc(written, bytes.Compare)
	var skip *SkipTo // the latest request of f, which applies to both written and stored keys
	visit := func(key []byte) error {
		if skip.skips(key) {
			return nil
		}
		err := f(key)
		if next, ok := errors.AsType[*SkipTo](err); ok {
			skip, err = next, nil
		}
		return err
	}
	writtenBelow := func(key []byte) error {
		for ; len(written) > 0 && (key == nil || bytes.Compare(written[0], key) < 0); written = written[1:] {
			if err := visit(written[0]); err != nil {
				return err
			}
		}
		return nil
	}
	w.packed.sort()
	err = w.s.attached(it, id, func(key []byte) error {
		if skip.skips(key) {
			return skip
		}
		if n, _ := w.overlay.find(key); n >= 0 && w.overlay.entries[n].head != 0 || w.packed.hides(key, w.current()) {
			return nil
		}
		if err := writtenBelow(key); err != nil {
			return err
		}
		return visit(key)
	})
	if err != nil {
		return err
	}
	return writtenBelow(nil)
}

// moveLease detaches key from the lease from and attaches it to the lease to. Either may be 0.
func (w *Writer) moveLease(key []byte, from, to int64) {
	if from != 0 {
		w.seek = appendAttachedKey(w.seek[:0], w.s.id, from, key)
		w.b.Delete(w.seek)
	}
	if to != 0 {
		k, _ := w.b.Reserve(2+8+len(key), 0)
		appendAttachedKey(k[:0], w.s.id, to, key)
	}
}

func compareKeys(a, b []byte) int { return bytes.Compare(a, b) }

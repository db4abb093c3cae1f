package catalog

import (
	"cmp"
	"encoding/binary"

	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

const tooLarge = "transaction is too large: it reads more than may be answered or walked over at once"

// pairOverhead is the size counted for a KV entry in a result, in addition to its key and value.
const pairOverhead = 128

func (a *application) pairOp(op *Op, r *Result) (*Failure, error) {
	p := op.Pair
	switch op.Verb {
	case KVGetTree:
		return a.getTree(p.Key, r)
	case KVDeleteTree:
		return a.deleteTree(p.Key)
	}
	if p.Key == "" {
		return refused("Must provide key"), nil
	}
	cur, ok, err := a.pair(p.Key)
	if err != nil {
		return nil, err
	}
	switch op.Verb {
	case KVSet:
		return nil, a.setPair(p, &cur, ok, r)
	case KVCAS:
		if ok && p.ModifyIndex != cur.ModifyIndex || !ok && p.ModifyIndex != 0 {
			return mismatch("failed to set key %q, index is stale", p.Key), nil
		}
		return nil, a.setPair(p, &cur, ok, r)
	case KVLock:
		return a.lock(p, &cur, ok, r)
	case KVUnlock:
		return a.unlock(p, &cur, ok, r)
	case KVDelete, KVDeleteCAS:
		if !ok { // already deleted
			return nil, nil
		}
		if op.Verb == KVDeleteCAS && p.ModifyIndex != cur.ModifyIndex {
			return mismatch("failed to delete key %q, index is stale", p.Key), nil
		}
		return nil, a.deletePair(&cur)
	default:
		return a.readPair(op.Verb, p, &cur, ok, r)
	}
}

// pair returns a KV entry, including the changes staged by the batch.
func (a *application) pair(key string) (Pair, bool, error) {
	kv, ok, err := a.kv.get([]byte(key))
	if err != nil || !ok {
		return Pair{Key: key}, false, err
	}
	p, err := readPair(&kv)
	return p, err == nil, err
}

// readPair executes the read-only KV verbs.
func (a *application) readPair(verb Verb, p, cur *Pair, ok bool, r *Result) (*Failure, error) {
	switch {
	case verb == KVCheckNotExists:
		if ok {
			return mismatch("key %q exists", p.Key), nil
		}
		return nil, nil
	case !ok && verb != KVGetOrEmpty:
		return missing("key %q doesn't exist", p.Key), nil
	case verb == KVCheckSession && cur.Session != p.Session:
		return mismatch("failed session check for key %q, current session %q != %q", p.Key, cur.Session, p.Session), nil
	case verb == KVCheckIndex && cur.ModifyIndex != p.ModifyIndex:
		return mismatch("failed index check for key %q, current modify index %d != %d", p.Key, cur.ModifyIndex, p.ModifyIndex), nil
	}
	if verb == KVGet || verb == KVGetOrEmpty {
		if a.bytes -= pairOverhead + len(cur.Key) + len(cur.Value); a.bytes < 0 {
			return refused(tooLarge), nil
		}
	} else {
		cur.Value = nil
	}
	r.Pair = cur
	return nil, nil
}

// setPair writes the value and flags of p and preserves the lock state of cur.
func (a *application) setPair(p, cur *Pair, exists bool, r *Result) error {
	next := Pair{Key: p.Key, Value: p.Value, Flags: p.Flags}
	if exists {
		next.Session, next.LockIndex = cur.Session, cur.LockIndex
	}
	return a.writePair(&next, r)
}

func (a *application) writePair(p *Pair, r *Result) error {
	kv, _, err := a.kv.put([]byte(p.Key), pairRow(p))
	if err != nil {
		return err
	}
	if r != nil {
		done := *p
		done.Value, done.CreateIndex, done.ModifyIndex = nil, uint64(kv.CreateRevision), uint64(kv.ModRevision)
		r.Pair = &done
	}
	return nil
}

// lock acquires the lock on a KV entry for a session. If the session already holds the lock, only
// the value and flags are written.
func (a *application) lock(p, cur *Pair, exists bool, r *Result) (*Failure, error) {
	if p.Session == "" {
		return refused("missing session"), nil
	}
	if ok, err := a.cat.exists(rowKey(tableSession, p.Session)); err != nil {
		return nil, err
	} else if !ok {
		return missing("invalid session %q", p.Session), nil
	}
	next := Pair{Key: p.Key, Value: p.Value, Flags: p.Flags, Session: p.Session, LockIndex: cur.LockIndex}
	switch {
	case exists && cur.Session == p.Session:
		return nil, a.writePair(&next, r)
	case exists && cur.Session != "":
		return mismatch("failed to lock key %q, lock is already held", p.Key), nil
	}
	until, ok, err := a.delay(p.Key)
	if err != nil {
		return nil, err
	}
	if ok && a.delayActive(until) {
		return mismatch("failed to lock key %q due to lock delay", p.Key), nil
	}
	if ok {
		if err := a.dropDelay(p.Key, until); err != nil {
			return nil, err
		}
	}
	next.LockIndex++
	if err := a.putMarker(rowKey(tableLock, p.Session, p.Key)); err != nil {
		return nil, err
	}
	return nil, a.writePair(&next, r)
}

// unlock releases the lock on a KV entry and writes its value and flags.
func (a *application) unlock(p, cur *Pair, exists bool, r *Result) (*Failure, error) {
	if p.Session == "" {
		return refused("missing session"), nil
	}
	if !exists || cur.Session != p.Session {
		return mismatch("failed to unlock key %q, lock isn't held, or is held by another session", p.Key), nil
	}
	if _, err := a.drop(rowKey(tableLock, p.Session, p.Key)); err != nil {
		return nil, err
	}
	next := Pair{Key: p.Key, Value: p.Value, Flags: p.Flags, LockIndex: cur.LockIndex}
	return nil, a.writePair(&next, r)
}

// deletePair deletes an existing KV entry and its lock. No lock-delay applies afterwards.
func (a *application) deletePair(p *Pair) error {
	if err := a.dropLock(p); err != nil {
		return err
	}
	a.kv.remove([]byte(p.Key))
	return nil
}

// dropLock removes the row that links a KV entry to its session, if the entry is locked.
func (a *application) dropLock(p *Pair) error {
	if p.Session == "" {
		return nil
	}
	_, err := a.drop(rowKey(tableLock, p.Session, p.Key))
	return err
}

func (a *application) getTree(prefix string, r *Result) (*Failure, error) {
	var bad error
	err := a.kv.each(tree(prefix), func(kv *mvcc.KV) bool {
		if a.bytes -= pairOverhead + len(kv.Key) + len(kv.Value); a.bytes < 0 {
			return false
		}
		var p Pair
		if p, bad = readPair(kv); bad != nil {
			return false
		}
		r.Pairs = append(r.Pairs, p)
		return true
	})
	if err == nil {
		err = bad
	}
	if a.bytes < 0 {
		return refused(tooLarge), err
	}
	return nil, err
}

// deleteTree deletes the KV entries with a prefix, and their locks.
func (a *application) deleteTree(prefix string) (*Failure, error) {
	found := false
	var bad error
	err := a.kv.each(tree(prefix), func(kv *mvcc.KV) bool {
		var p Pair
		if p, bad = readPair(kv); bad == nil {
			bad = a.dropLock(&p)
		}
		found = true
		return bad == nil
	})
	if err = cmp.Or(err, bad); err == nil && found {
		a.kv.removeTree(prefix)
	}
	return nil, err
}

// A lock-delay has two rows: one keyed by the KV key, and one keyed by expiry time. Expired
// lock-delays are removed incrementally.

const delaysDropped = 16 // maximum number removed each time a session is created or destroyed

func (a *application) delay(key string) (until int64, ok bool, err error) {
	kv, ok, err := a.cat.get(rowKey(tableDelay, key))
	if err != nil || !ok {
		return 0, false, err
	}
	if len(kv.Value) != 8 {
		return 0, false, corrupt("lock-delay")
	}
	return int64(binary.BigEndian.Uint64(kv.Value)), true, nil
}

// delayActive reports whether a lock-delay that expires at until is still active. No delay is
// longer than a minute. A delay that appears longer was set by a leader whose clock was ahead, and
// is ignored.
func (a *application) delayActive(until int64) bool {
	return until > a.time && (a.level < levelConsulRules || until-a.time <= maxLockDelay/millisecond)
}

// setDelay prevents the key from being locked before the specified time. An existing delay can be
// extended but is never shortened.
func (a *application) setDelay(key string, until int64) error {
	old, ok, err := a.delay(key)
	if err != nil || ok && old >= until && a.delayActive(old) {
		return err
	}
	if ok {
		if err := a.dropDelay(key, old); err != nil {
			return err
		}
	}
	if _, _, err := a.cat.put(rowKey(tableDelay, key), binary.BigEndian.AppendUint64(nil, uint64(until))); err != nil {
		return err
	}
	return a.putMarker(delayEndKey(until, key))
}

func (a *application) dropDelay(key string, until int64) error {
	if _, err := a.drop(rowKey(tableDelay, key)); err != nil {
		return err
	}
	_, err := a.drop(delayEndKey(until, key))
	return err
}

// dropExpiredDelays removes some of the expired lock-delays.
func (a *application) dropExpiredDelays() error {
	var expired [][]byte
	span := storage.PrefixSpan([]byte{tableDelayEnd})
	if a.swept != nil { // skip the delays that the batch has already removed
		span.Start = a.swept
	}
	a.swept = span.End
	err := a.cat.each(span, func(kv *mvcc.KV) bool {
		if len(kv.Key) < 9 || int64(binary.BigEndian.Uint64(kv.Key[1:])) > a.time || len(expired) == delaysDropped {
			a.swept = kv.Key
			return false
		}
		expired = append(expired, kv.Key)
		return true
	})
	if err != nil {
		return err
	}
	for _, key := range expired {
		name, rest, err := cutPart(key[9:])
		if err != nil || len(rest) != 0 {
			return corrupt("lock-delay")
		}
		if err := a.dropDelay(name, int64(binary.BigEndian.Uint64(key[1:]))); err != nil {
			return err
		}
	}
	return nil
}

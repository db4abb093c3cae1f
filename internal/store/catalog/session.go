package catalog

import (
	"math"

	"holdfast.dev/holdfast/internal/base/ascii"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

const (
	behaviorRelease = "release"
	behaviorDelete  = "delete"

	maxLockDelay = 60_000_000_000 // in nanoseconds; longer requested delays are capped
	millisecond  = 1_000_000      // in nanoseconds

	locksPerPage = 4 * pageRows
)

func (a *application) sessionOp(op *Op, r *Result) (*Failure, error) {
	s := op.Session
	switch {
	case s.ID == "":
		return refused("Must provide session ID"), nil
	case op.Verb == SessionCreate:
		return a.createSession(s, r)
	case op.Verb == SessionExpire && !a.system:
		return refused("only the leader's clock lets a session expire"), nil
	}
	return nil, a.endSession(s.ID, nil)
}

func (a *application) createSession(requested *Session, r *Result) (*Failure, error) {
	s := *requested
	if s.Behavior == "" {
		s.Behavior = behaviorRelease
	}
	if s.Behavior != behaviorRelease && s.Behavior != behaviorDelete {
		return refused("Invalid Behavior setting '%s'", s.Behavior), nil
	}
	if s.LockDelay < 0 {
		return refused("Invalid LockDelay '%d': it must not be negative", s.LockDelay), nil
	}
	node, ok, err := a.node(s.Node)
	if err != nil {
		return nil, err
	}
	if !ok {
		return missing("Missing node registration"), nil
	}
	s.Node = node.Name
	if f, err := a.checksPass(&s); f != nil || err != nil {
		return f, err
	}
	key := rowKey(tableSession, s.ID)
	if ok, err := a.cat.exists(key); err != nil {
		return nil, err
	} else if ok {
		return mismatch("session %q exists", s.ID), nil
	}
	if err := a.dropExpiredDelays(); err != nil {
		return nil, err
	}
	kv, _, err := a.cat.put(key, sessionRow(s))
	if err != nil {
		return nil, err
	}
	for _, key := range s.indexKeys() {
		if err := a.putMarker(key); err != nil {
			return nil, err
		}
	}
	s.CreateIndex, s.ModifyIndex = uint64(kv.CreateRevision), uint64(kv.ModRevision)
	a.sessionChanged(&s)
	r.Session = &s
	return nil, nil
}

// checks returns the IDs of all checks that a session depends on.
func (s *Session) checks() []string {
	ids := append([]string{}, s.NodeChecks...)
	for i := range s.ServiceChecks {
		ids = append(ids, s.ServiceChecks[i].ID)
	}
	return ids
}

// indexKeys returns the keys of the index rows that link the session to its node and checks. A
// check that is listed twice has only one row.
func (s *Session) indexKeys() [][]byte {
	keys := [][]byte{rowKey(tableNodeSess, ascii.Lower(s.Node), s.ID)}
	for _, id := range s.checks() {
		keys = append(keys, rowKey(tableCheckSess, ascii.Lower(s.Node), ascii.Lower(id), s.ID))
	}
	return keys
}

// checksPass returns a failure if one of the session's checks is missing or critical.
func (a *application) checksPass(s *Session) (*Failure, error) {
	for _, id := range s.checks() {
		c, ok, err := a.check(s.Node, id)
		if err != nil {
			return nil, err
		}
		if !ok {
			return missing("Missing check '%s' registration", id), nil
		}
		if c.Status == Critical {
			return refused("Check '%s' is in %s state", id, c.Status), nil
		}
	}
	return nil, nil
}

// endSession invalidates a session. Depending on the session's behavior, its locks are released or
// the locked KV entries are deleted. The keys cannot be locked again until the lock-delay expires.
// endSession does nothing if the session does not exist. If guard is not nil, it must allow
// every key that the session holds.
func (a *application) endSession(id string, guard KeyGuard) error {
	key := rowKey(tableSession, id)
	kv, ok, err := a.cat.get(key)
	if err != nil || !ok {
		return err
	}
	s, err := readSession(&kv)
	if err != nil {
		return err
	}
	a.cat.remove(key)
	for _, key := range s.indexKeys() {
		if _, err := a.drop(key); err != nil {
			return err
		}
	}
	a.sessionChanged(&s)
	if err := a.freeLocks(&s, guard); err != nil {
		return err
	}
	return a.dropExpiredDelays()
}

// freeLocks frees the locks of a session, one page at a time. Locks do not count against the row
// limit until they are removed, so that a session with any number of locks can be invalidated.
func (a *application) freeLocks(s *Session, guard KeyGuard) error {
	for span := rows(tableLock, s.ID); ; {
		var locks [][]byte
		err := a.cat.walk(span, true, func(kv *mvcc.KV) bool {
			locks = append(locks, kv.Key)
			return len(locks) < locksPerPage
		})
		if err != nil {
			return err
		}
		for _, lock := range locks {
			parts, err := keyParts(lock, 2)
			if err != nil {
				return err
			}
			if guard != nil && !guard.MayFree(parts[1]) {
				return ErrHeldKey
			}
			a.cat.remove(lock)
			if err := a.freeLock(s, parts[1]); err != nil {
				return err
			}
		}
		if len(locks) < locksPerPage {
			return nil
		}
		span.Start = storage.KeySpan(locks[len(locks)-1]).End
	}
}

func (a *application) freeLock(s *Session, key string) error {
	p, ok, err := a.pair(key)
	if err != nil || !ok || p.Session != s.ID {
		return err
	}
	if s.Behavior == behaviorDelete {
		a.kv.remove([]byte(key))
	} else {
		p.Session = ""
		if err := a.writePair(&p, nil); err != nil {
			return err
		}
	}
	if s.LockDelay <= 0 {
		return nil
	}
	delay := s.LockDelay
	if a.level >= levelConsulRules {
		delay = min(delay, maxLockDelay)
	}
	wait := (delay-1)/millisecond + 1 // rounded up, so that a delay is never shorter than requested
	return a.setDelay(key, a.time+min(wait, math.MaxInt64-max(a.time, 0)))
}

// endSessionsOf invalidates the sessions whose IDs are the last key part of the matching index
// rows.
func (a *application) endSessionsOf(index byte, of ...string) error {
	guard := a.guard
	if index == tableCheckSess && of[1] != ascii.Lower(SerfHealth) {
		guard = nil // See Batch.Guard.
	}

	indexRows, err := a.cat.list(rows(index, of...))
	if err != nil {
		return err
	}
	for i := range indexRows {
		parts, err := keyParts(indexRows[i].Key, len(of)+1)
		if err != nil {
			return err
		}
		if err := a.endSession(parts[len(of)], guard); err != nil {
			return err
		}
	}
	return nil
}

package core

import (
	"context"
	"encoding/binary"
	"errors"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// sessionsPerExpiry is the maximum number of expired sessions per proposal. It is small because
// each session may hold many locks.
const sessionsPerExpiry = 100

// sessionClock tracks the expiry of Consul sessions on the leader. A session expires between one
// and two TTLs after its creation, its last renewal or the end of a new leader's grace period.
type sessionClock struct {
	expiryClock[string, struct{}]
}

// sessionLifetime returns the lifetime of a session, which is twice its TTL, as in Consul.
func sessionLifetime(id, ttl string) lifetime[string] {
	d, err := time.ParseDuration(ttl)
	if err != nil || d <= 0 {
		return lifetime[string]{id: id} // no TTL; Discover rejects TTLs that cannot be parsed
	}
	life := 2 * min(d, maxSessionTTL)
	return lifetime[string]{id: id, ttl: life, remaining: life}
}

// applyEffects updates the timers after applied entries have changed sessions.
func (k *sessionClock) applyEffects(effects []state.SessionEffect, now time.Time) {
	for _, e := range effects {
		if e.Ended {
			k.drop(e.ID)
		} else {
			k.start(sessionLifetime(e.ID, e.TTL), now)
		}
	}
}

// renew restarts the timer of a session. leads is false if this member is not the leader, and ok is
// false if the session has expired. A session without a timer either has no TTL or does not exist;
// Sessions.row distinguishes the two cases.
func (k *sessionClock) renew(id string, now time.Time, row func(id string) (lifetime[string], error)) (ok, leads bool, err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	t, err := k.findLocked(id, row)
	switch {
	case err != nil || !k.leads:
		return false, k.leads, err
	case t == nil:
		return true, true, nil
	case !t.pending():
		return false, true, nil
	}
	k.renewLocked(t, now)
	return true, true, nil
}

// Sessions is the part of Core that renews and expires Consul sessions; callers reach it as
// Core.Sessions. Sessions are created and destroyed through Core.Discover.
type Sessions struct {
	*base
	expiry sessionClock
}

func newSessions(b *base) *Sessions {
	s := &Sessions{base: b}
	s.expiry.grace = gracePeriod(b.election)
	b.clocks = append(b.clocks, &s.expiry)
	return s
}

// applyEffects starts and stops timers after applied entries have changed sessions.
func (s *Sessions) applyEffects(effects []state.SessionEffect) {
	if len(effects) > 0 {
		now := s.clock()
		s.observe(now) // a session created right after an election must not get the start time of older sessions
		s.expiry.applyEffects(effects, now)
	}
}

// tick destroys expired sessions. It does nothing unless this member is the leader.
func (s *Sessions) tick(now time.Time) {
	err := s.expiry.load(func(after string, limit int) ([]lifetime[string], error) {
		g := s.acquire()
		defer g.release()
		rows, err := catalog.SessionsAfter(g.machine.Engine(), g.machine.Space(mvcc.SpaceCatalog), after, limit)
		page := make([]lifetime[string], len(rows))
		for i := range rows {
			page[i] = sessionLifetime(rows[i].ID, rows[i].TTL)
		}
		return page, err
	})
	if err != nil {
		s.log.Error("failed to read sessions", "error", err)
	}
	s.expire(now)
}

// expire proposes to destroy expired sessions, and continues whenever a proposal has been applied.
func (s *Sessions) expire(now time.Time) {
	for {
		ids, term := s.expiry.expired(now, sessionsPerExpiry)
		if len(ids) == 0 {
			return
		}
		r := &state.ConsulTxn{Ops: make([]catalog.Op, len(ids))}
		for i, id := range ids {
			r.Ops[i] = catalog.Op{Verb: catalog.SessionExpire, Session: &catalog.Session{ID: id}}
		}
		s.proposeAsLeader(r, internalProposal{term: term, then: func(res state.Result) {
			out, _ := res.Value.(*catalog.Outcome)
			failed := out != nil && len(out.Failures) > 0
			s.expiry.decided(ids, term, now, s.clock(), failed || isRefused(res.Err))
			if !failed && res.Err == nil {
				s.expire(s.clock())
			} else if !errors.Is(res.Err, ErrStopped) {
				s.log.Warn("failed to destroy expired sessions", "sessions", len(ids), "error", res.Err)
			}
		}})
	}
}

// RenewSession renews a session and returns it. Any member accepts the call and forwards it to the
// leader. It requires permission to destroy the session.
func (s *Sessions) RenewSession(ctx context.Context, who policy.Principal, id string) (catalog.Session, error) {
	if s.Learner() {
		return catalog.Session{}, fault.ErrLearner
	}
	if err := s.resolve(ctx, &who); err != nil {
		s.refused(who, "session renew", err)
		return catalog.Session{}, err
	}
	answer, err := s.onLeader(ctx, methodSession, encodeRenewal(id, who), func() ([]byte, error) { return s.renewHere(ctx, who, id) })
	if err != nil {
		s.refused(who, "session renew", err)
		return catalog.Session{}, err
	}
	found, err := catalog.DecodeAnswer(answer)
	if err != nil || len(found.Sessions) != 1 {
		return catalog.Session{}, errMalformedCall
	}
	return found.Sessions[0], nil
}

// renewHere renews a session on this member and returns it as an encoded catalog.Answer.
func (s *Sessions) renewHere(ctx context.Context, who policy.Principal, id string) ([]byte, error) {
	if err := s.confirm(ctx); err != nil {
		return nil, err
	}
	var row catalog.Session
	err := s.confirmRefusal(ctx, func() (err error) {
		row, err = s.renewOnce(who, id)
		return err
	})
	if err != nil {
		return nil, err
	}
	return catalog.AppendAnswer(nil, &catalog.Answer{Index: 1, Sessions: []catalog.Session{row}}), nil
}

// renewOnce renews a session based on this member's applied state.
func (s *Sessions) renewOnce(who policy.Principal, id string) (catalog.Session, error) {
	destroy := &state.ConsulTxn{Ops: []catalog.Op{{Verb: catalog.SessionDestroy, Session: &catalog.Session{ID: id}}}}
	err := s.read(who, func(m *state.Machine, who policy.Principal) error {
		if err := m.Authorize(who, destroy); err != nil {
			return err
		}
		return m.CheckWritable() // see Leases.renewOnce
	})
	if err != nil {
		return catalog.Session{}, err
	}
	ok, leads, err := s.expiry.renew(id, s.clock(), s.lifetime)
	switch {
	case err != nil:
		return catalog.Session{}, err
	case !leads:
		return catalog.Session{}, ErrNotLeader
	case !ok:
		return catalog.Session{}, ErrSessionNotFound
	}
	row, ok, err := s.row(id)
	if err == nil && !ok {
		err = ErrSessionNotFound
	}
	return row, err
}

func (s *Sessions) row(id string) (catalog.Session, bool, error) {
	g := s.acquire()
	defer g.release()
	found, err := readAnswer(g.machine, catalog.Query{Kind: catalog.QuerySession, Name: id})
	if err != nil || len(found.Sessions) == 0 {
		return catalog.Session{}, false, err
	}
	return found.Sessions[0], true, nil
}

// lifetime reads the lifetime of a session from this member's state.
func (s *Sessions) lifetime(id string) (lifetime[string], error) {
	row, _, err := s.row(id)
	return sessionLifetime(id, row.TTL), err
}

func encodeRenewal(id string, who policy.Principal) []byte {
	b := binary.AppendUvarint(nil, uint64(len(id)))
	return who.AppendBinary(append(b, id...))
}

// serveSession handles methodSession. The calling member has already authenticated the principal.
func (s *Sessions) serveSession(ctx context.Context, from policy.Principal, payload []byte) ([]byte, error) {
	if err := fromPeer(from); err != nil {
		return nil, err
	}
	size, n := binary.Uvarint(payload)
	if n <= 0 || size > uint64(len(payload)-n) {
		return nil, errMalformedCall
	}
	id := string(payload[n : n+int(size)])
	who, rest, err := policy.DecodePrincipal(payload[n+int(size):])
	if err != nil || len(rest) > 0 {
		return nil, errMalformedCall
	}
	s.observe(s.clock())
	return s.renewHere(ctx, who, id)
}

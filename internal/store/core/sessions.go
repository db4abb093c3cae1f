package core

import (
	"cmp"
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

// renew restarts the timer of a session, as the leader of term. It returns ErrSessionNotFound if the
// session has expired. A session without a timer either has no TTL or does not exist; Sessions.row
// distinguishes the two cases.
func (k *sessionClock) renew(id string, term uint64, now time.Time, row func(id string) (lifetime[string], error)) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if running, err := k.runningLocked(term); !running {
		return err
	}
	t, err := k.findLocked(id, row)
	switch {
	case t == nil:
		return err
	case !t.pending():
		return ErrSessionNotFound
	}
	k.renewLocked(t, now)
	return nil
}

// Sessions is the part of Core that renews and expires Consul sessions; callers reach it as
// Core.Sessions. Sessions are created and destroyed through Core.Discover.
type Sessions struct {
	*base
	expiry   sessionClock
	renewals forwarder
}

func newSessions(b *base) *Sessions {
	s := &Sessions{base: b}
	s.renewals = forwarder{base: b, batchMethod: methodSessionRenewals}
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
	if !s.leavesTokenToLeader(who) {
		if err := s.resolve(ctx, &who); err != nil {
			s.refused(who, "session renew", err)
			return catalog.Session{}, err
		}
	}
	method := methodSession
	if unresolved(who) {
		method = methodSessionSecret
	}
	answer, err := s.renewals.onLeader(ctx, method, encodeRenewal(id, who), method == methodSession, func() ([]byte, error) { return s.renewHere(ctx, who, id) })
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

// unresolved reports whether the ACL token of who has yet to be looked up.
func unresolved(who policy.Principal) bool { return who.ACL() != policy.ACLOff && who.Token() == "" }

// leavesTokenToLeader reports whether the token of who may be among the entries that this member is
// slow to apply. Waiting for those entries would not stop the leader's timers.
func (s *Sessions) leavesTokenToLeader(who policy.Principal) bool {
	if !s.lag.behind.Load() || !unresolved(who) || s.featureLevel() < state.BatchedCallLevel {
		return false
	}
	token, _ := s.findACLToken(&who)
	return token.Accessor == ""
}

// renewHere renews a session on this member and returns it as an encoded catalog.Answer.
func (s *Sessions) renewHere(ctx context.Context, who policy.Principal, id string) ([]byte, error) {
	if unresolved(who) {
		if err := s.resolve(ctx, &who); err != nil {
			return nil, err
		}
	}
	var answer []byte
	if err := s.renew(ctx, s.renewal(who, id, &answer)); err != nil {
		return nil, err
	}
	return answer, nil
}

// renewInBatch serves a request of methodSessionRenewals.
func (s *Sessions) renewInBatch(ctx context.Context, term uint64, request []byte) ([]byte, error) {
	id, who, err := decodeRenewal(request)
	if err != nil || unresolved(who) {
		return nil, errMalformedCall
	}
	var answer []byte
	if err := s.renewAtOnce(ctx, term, s.renewal(who, id, &answer)); err != nil {
		return nil, err
	}
	return answer, nil
}

// renewal returns the renewal of a session, which stores the encoded session in answer.
func (s *Sessions) renewal(who policy.Principal, id string, answer *[]byte) renewal {
	return renewal{
		who: who,
		topics: func(m *state.Machine) ([]any, error) {
			dependencies, err := catalog.SessionDependencies(m, id)
			if dependencies == nil {
				return nil, err
			}
			topics := []any{allSessions}
			for _, d := range dependencies {
				topics = append(topics, d)
			}
			return topics, nil
		},
		try: func(term uint64) error {
			row, err := s.renewOnce(who, id, term)
			*answer = catalog.AppendAnswer(nil, &catalog.Answer{Index: 1, Sessions: []catalog.Session{row}})
			return err
		},
	}
}

// renewOnce renews a session based on this member's applied state.
func (s *Sessions) renewOnce(who policy.Principal, id string, term uint64) (catalog.Session, error) {
	destroy := &state.ConsulTxn{Ops: []catalog.Op{{Verb: catalog.SessionDestroy, Session: &catalog.Session{ID: id}}}}
	err := s.read(who, func(m *state.Machine, who policy.Principal) error {
		if err := cmp.Or(checkCertificate(m, who), m.Authorize(who, destroy)); err != nil {
			return err
		}
		return m.CheckWritable() // see Leases.renewOnce
	})
	if err != nil {
		return catalog.Session{}, err
	}
	if err := s.expiry.renew(id, term, s.clock(), s.lifetime); err != nil {
		return catalog.Session{}, err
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
	found, err := readAnswer(g.machine, nil, catalog.Query{Kind: catalog.QuerySession, Name: id})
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
	if b = who.AppendBinary(append(b, id...)); unresolved(who) {
		b = append(b, who.Secret()...)
	}
	return b
}

func decodeRenewal(payload []byte) (id string, who policy.Principal, err error) {
	size, n := binary.Uvarint(payload)
	if n <= 0 || size > uint64(len(payload)-n) {
		return "", who, errMalformedCall
	}
	who, secret, err := policy.DecodePrincipal(payload[n+int(size):])
	if err != nil || len(secret) > 0 && !unresolved(who) {
		return "", policy.Principal{}, errMalformedCall
	}
	if unresolved(who) {
		who = who.Carrying(string(secret))
	}
	return string(payload[n : n+int(size)]), who, nil
}

// serveSession handles methodSession and methodSessionSecret. The calling member has already
// authenticated the principal, except for the ACL secret of methodSessionSecret.
func (s *Sessions) serveSession(ctx context.Context, from policy.Principal, payload []byte) ([]byte, error) {
	if err := fromPeer(from); err != nil {
		return nil, err
	}
	id, who, err := decodeRenewal(payload)
	if err != nil {
		return nil, err
	}
	return s.renewHere(ctx, who, id)
}

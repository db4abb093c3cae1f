package core

import (
	"errors"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// commit commits an entry for each request, which a faster member has applied and acknowledged. m
// applies nothing until catchUp.
func (m *member) commit(requests ...state.Request) {
	m.t.Helper()
	l := m.loop
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range requests {
		index := l.index + uint64(len(l.backlog)) + 1
		data, err := state.EncodeBatch(state.Proposal{Member: 9, Boot: 1, Seq: index}, []state.Call{{Who: m.system, Request: r}})
		must(m.t, err)
		l.backlog = append(l.backlog, replica.Entry{Index: index, Data: data})
	}
	if l.applied == nil {
		l.applied = make(chan struct{})
	}
	l.hold, l.status.Committed = true, l.index+uint64(len(l.backlog))
}

// catchUp applies the backlog.
func (m *member) catchUp() {
	l := m.loop
	backlog, applied := l.backlog, l.applied
	for _, e := range backlog {
		l.set(func() { l.backlog = l.backlog[1:] })
		l.apply(e.Data)
	}
	l.set(func() { l.applied = nil })
	close(applied)
	l.release()
}

// waitsForBacklog runs f, and reports whether f waits until m has caught up. It returns f's error.
func (m *member) waitsForBacklog(f func() error) (waits bool, err error) {
	m.t.Helper()
	done := make(chan error, 1)
	go func() { done <- f() }()
	testkit.Until(m.t, "the call returns or waits", func() bool {
		m.loop.set(func() { waits = m.loop.waiting > 0 })
		return waits || len(done) > 0
	})
	m.catchUp()
	return waits, <-done
}

func (m *member) leaseRenewal(who policy.Principal, id int64) func() error {
	return func() error {
		ttl, err := m.Leases.LeaseRenew(m.ctx, who, id)
		if err == nil && ttl == 0 {
			err = mvcc.ErrLeaseNotFound
		}
		return err
	}
}

func (m *member) sessionRenewal(who policy.Principal, id string) func() error {
	return func() error {
		_, err := m.Sessions.RenewSession(m.ctx, who, id)
		return err
	}
}

func consul(ops ...catalog.Op) state.Request { return &state.ConsulTxn{Ops: ops} }

func largeDeletion() state.Request {
	return &state.Delete{Space: mvcc.SpaceEtcd, Span: span("large/", "large0")}
}

// backlogCase is a renewal while requests are committed but not applied.
type backlogCase struct {
	backlog []state.Request
	waits   bool
	err     error
}

func backlogOf(requests ...state.Request) []state.Request { return requests }

// run performs the renewal on the leader and through a follower, each with a valid confirmation.
func (c backlogCase) run(t *testing.T, name string, prepare func(leader, via *member) (renew func() error)) {
	for _, forwarded := range []bool{false, true} {
		leader, via := pair(t)
		if !forwarded {
			via = leader
		}
		renew := prepare(leader, via)
		leader.mustConfirm()
		leader.commit(c.backlog...)
		if waits, err := leader.waitsForBacklog(renew); waits != c.waits || !errors.Is(err, c.err) {
			t.Errorf("%s, forwarded %v: waited %v with the result %v, want %v and %v", name, forwarded, waits, err, c.waits, c.err)
		}
	}
}

func TestLeaseRenewalWithBacklog(t *testing.T) {
	t.Parallel()
	revoke := func(ids ...int64) state.Request { return &state.LeaseRevoke{IDs: ids} }
	auth := func(op state.AuthOp, user, role string) state.Request {
		return &state.AuthChange{Op: op, User: user, Role: role}
	}
	for name, c := range map[string]backlogCase{
		"unrelated writes":    {backlog: backlogOf(largeDeletion(), revoke(2), auth(state.UserDelete, "bob", ""), auth(state.RoleDelete, "", "bob"))},
		"revocation":          {backlogOf(largeDeletion(), revoke(1)), true, mvcc.ErrLeaseNotFound},
		"expiry":              {backlogOf(&state.LeaseRevoke{IDs: []int64{2, 1}, Expired: true}), true, mvcc.ErrLeaseNotFound},
		"failed revocation":   {backlogOf(revoke(1, 7)), true, nil},
		"loss of the role":    {backlogOf(auth(state.UserRevokeRole, "alice", "alice")), true, state.ErrPermissionDenied},
		"deletion of role":    {backlogOf(auth(state.RoleDelete, "", "alice")), true, state.ErrPermissionDenied},
		"revoked and granted": {backlogOf(revoke(1), &state.LeaseGrant{ID: 1, TTL: 9}), true, nil},
	} {
		c.run(t, name, func(leader, via *member) func() error {
			leader.grant(1, 60)
			leader.grant(2, 60)
			leader.putLease("a", 1)
			leader.auth(map[string]storage.Span{"alice": span("a", "b"), "bob": span("b", "c")})
			return via.leaseRenewal(leader.login("alice", "pw-alice"), 1)
		})
	}
	backlogCase{backlogOf(&state.LeaseGrant{ID: 1, TTL: 9}), true, nil}.run(t, "grant", func(_, via *member) func() error {
		return via.leaseRenewal(via.anon, 1)
	})
}

func TestSessionRenewalWithBacklog(t *testing.T) {
	t.Parallel()
	node := func(verb catalog.Verb, name, id string) catalog.Op {
		return catalog.Op{Verb: verb, Node: &catalog.Node{Name: name, ID: id, Address: "10.0.0.1"}}
	}
	dropService := func(id string) catalog.Op {
		return catalog.Op{Verb: catalog.ServiceDelete, Service: &catalog.Service{Node: "n1", ID: id}}
	}
	end := func(verb catalog.Verb, id string) catalog.Op {
		return catalog.Op{Verb: verb, Session: &catalog.Session{ID: id}}
	}
	ends := func(requests ...state.Request) backlogCase { return backlogCase{requests, true, ErrSessionNotFound} }
	for name, c := range map[string]backlogCase{
		"unrelated writes": {backlog: backlogOf(largeDeletion(), consul(
			node(catalog.NodeSet, "N1", sid(7)), node(catalog.NodeDelete, "n2", ""), dropService("db"), end(catalog.SessionDestroy, sid(2)),
			checkSet("n1", "alive", "web", catalog.Warning), checkSet("n1", "other", "", catalog.Critical)))},
		"destruction":           ends(consul(end(catalog.SessionDestroy, sid(1)))),
		"expiry":                ends(consul(end(catalog.SessionExpire, sid(1)))),
		"transaction":           ends(consul(kvSet("a", "1"), end(catalog.SessionDestroy, sid(1)))),
		"deleted node":          ends(consul(node(catalog.NodeDelete, "N1", ""))),
		"renamed node":          ends(consul(node(catalog.NodeSet, "n3", sid(7)))),
		"new ID, then renamed":  ends(consul(node(catalog.NodeSet, "n1", sid(8))), consul(node(catalog.NodeSet, "n3", sid(8)))),
		"critical check":        ends(consul(checkSet("n1", "ALIVE", "web", catalog.Critical))),
		"check with defaults":   ends(consul(catalog.Op{Verb: catalog.CheckSet, Check: &catalog.Check{Node: "n1", Name: "alive"}})),
		"deleted check":         ends(consul(catalog.Op{Verb: catalog.CheckDelete, Check: &catalog.Check{Node: "n1", ID: "alive"}})),
		"deleted service":       ends(consul(dropService("web"))),
		"check moved to victim": ends(consul(checkSet("n1", "alive", "db", catalog.Passing)), consul(dropService("db"))),
		"restore":               ends(&state.ConsulRestore{Ops: []catalog.Op{kvSet("a", "1")}}),
		"failed transaction":    {backlogOf(consul(end(catalog.SessionDestroy, sid(1)), checkSet("n9", "c", "", catalog.Passing))), true, nil},
	} {
		c.run(t, name, func(leader, via *member) func() error {
			leader.discover(node(catalog.NodeSet, "n1", sid(7)), serviceSet("n1", "web", 80), serviceSet("n1", "db", 81), checkSet("n1", "alive", "web", catalog.Passing),
				catalog.Op{Verb: catalog.SessionCreate, Session: &catalog.Session{ID: sid(1), Node: "n1", TTL: "10s", NodeChecks: []string{"alive"}}})
			return via.sessionRenewal(via.anon, sid(1))
		})
	}
}

func TestSessionRenewalWithUnappliedACLChange(t *testing.T) {
	t.Parallel()
	change := func(verb access.Verb, o access.Object) state.Request {
		return &state.AccessChange{Ops: []access.Op{{Verb: verb, Object: o}}}
	}
	for name, c := range map[string]backlogCase{
		"other tokens":   {backlog: backlogOf(change(access.Touch, access.Named(access.KindToken, "t")), change(access.Delete, access.Named(access.KindToken, "other")))},
		"deleted token":  {backlogOf(change(access.Delete, access.Named(access.KindToken, "t"))), true, state.ErrTokenNotFound},
		"emptied policy": {backlogOf(change(access.Update, &access.Policy{ID: "t", Name: "t"})), true, state.ErrPermissionDenied},
	} {
		c.run(t, name, func(leader, via *member) func() error {
			leader.session(sid(1), "10s")
			who := leader.tokenWith("t", prefixRule(policy.Session, "", policy.AllowWrite))
			if via != leader {
				via.tokenWith("t")
			}
			return via.sessionRenewal(who, sid(1))
		})
	}
}

// fallBehind makes m notice that its applier is slow.
func (m *member) fallBehind() {
	m.commit(largeDeletion())
	m.pass(100 * time.Millisecond)
	m.pass(100 * time.Millisecond)
}

func TestSlowFollowerAcceptsNewTokens(t *testing.T) {
	t.Parallel()
	leader, follower := pair(t)
	leader.session(sid(1), "10s")
	who := leader.tokenWith("t", prefixRule(policy.Session, "", policy.AllowWrite))
	follower.fallBehind()
	want(t, later(t, follower.sessionRenewal(follower.presenting("wrong"), sid(1)))(), state.ErrTokenNotFound)
	want(t, later(t, follower.sessionRenewal(follower.presenting(""), sid(1)))(), state.ErrPermissionDenied)
	if waits, err := follower.waitsForBacklog(follower.sessionRenewal(who, sid(1))); waits || err != nil {
		t.Errorf("an ACL token: waited %v with the result %v, want an immediate success", waits, err)
	}

	_, follower, token, _ := loggedIn(t, false)
	follower.fallBehind()
	if waits, err := follower.waitsForBacklog(func() error { return follower.knows(token) }); waits || err != nil {
		t.Errorf("a login: waited %v with the result %v, want an immediate success", waits, err)
	}
}

func TestNewLeaderRenewsBeforeItHasCaughtUp(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	m.grant(1, 5)
	m.grant(2, 5)
	m.session(sid(1), "10s")
	m.lead(2, 2)
	m.commit(largeDeletion(), &state.LeaseRevoke{IDs: []int64{2}, Expired: true})
	m.loop.set(func() { m.loop.status.Leadership = replica.Leadership{Leader: m.member, Term: 3} })
	must(t, later(t, m.leaseRenewal(m.anon, 1))())
	must(t, later(t, m.sessionRenewal(m.anon, sid(1)))())
	_, err := m.waitsForBacklog(m.leaseRenewal(m.anon, 2))
	want(t, err, mvcc.ErrLeaseNotFound)
}

func TestTimersWaitForSlowApplier(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	for id, key := range map[int64]string{1: "delayed", 2: "dead"} {
		m.grant(id, 5)
		m.putLease(key, id)
	}
	m.session(sid(1), "10s")
	m.fallBehind()
	m.pass(time.Minute)
	m.catchUp()
	m.pass(100 * time.Millisecond)
	if ttl := m.ttl(1); ttl != 0 {
		t.Errorf("the remaining TTL is %d, want 0 for a lease that can still be renewed", ttl)
	}
	must(t, m.leaseRenewal(m.anon, 1)())
	must(t, m.sessionRenewal(m.anon, sid(1))())
	m.pass(gracePeriod(m.election))
	if delayed, dead := m.get("delayed") != "-", m.get("dead") != "-"; !delayed || dead || !m.lives(sid(1)) {
		t.Errorf("the renewed lease exists: %v, the other lease: %v, the session: %v; want only the other lease to expire", delayed, dead, m.lives(sid(1)))
	}
}

func TestTimersFollowApplierThatIsAlwaysBehind(t *testing.T) {
	t.Parallel()
	const behind = 30 // ticks
	var lag applyLag
	now := time.Unix(1_700_000_000, 0)
	for i := range uint64(1000) {
		now = now.Add(100 * time.Millisecond)
		late := now.Sub(lag.tick(now, i, i+behind, time.Second))
		if want := behind * 100 * time.Millisecond; i > behind && (late < want || late > want+time.Second) {
			t.Fatalf("at tick %d, the timers are %v late, want %v plus at most the grace period", i, late, want)
		}
	}
}

package core

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// behind runs f at the next ReadIndex. So the member has not applied f's change before.
func (m *member) behind(f func()) {
	m.loop.set(func() {
		m.loop.onRead = func() {
			m.loop.set(func() { m.loop.onRead = nil })
			f()
		}
	})
}

// mustConfirm makes the leader confirm its term, so that the next renewals need no round.
func (m *member) mustConfirm() {
	m.t.Helper()
	_, err := m.confirm(m.ctx)
	must(m.t, err)
}

// TestAskerIsAhead: the calling member has applied an acknowledged entry before the called one. The called member must not answer that the
// lease does not exist.
func TestAskerIsAhead(t *testing.T) {
	t.Parallel()
	leader, follower := pair(t)
	renew := func(m *member, id int64) {
		t.Helper()
		leader.mustConfirm() // so that the search for the lease needs another round
		leader.behind(func() { leader.grant(id, 60) })
		if ttl, err := m.Leases.LeaseRenew(m.ctx, m.anon, id); err != nil || ttl != 60 {
			t.Errorf("a lease that is new to the leader: ttl %d, %v", ttl, err)
		}
	}
	renew(leader, 1)
	renew(follower, 2)
	for i, m := range []*member{leader, follower} {
		id := int64(10 + i)
		leader.behind(func() { leader.grant(id, 60); leader.putLease(fmt.Sprint("k", i), id) })
		if info, err := m.Leases.LeaseInfo(m.ctx, m.anon, id, true); err != nil || info.TTL != 60 || len(info.Keys) != 1 {
			t.Errorf("what a lease new to the leader has left: %+v, %v", info, err)
		}
		leader.behind(func() { leader.putLease(fmt.Sprint("l", i), id) })
		if info, err := m.Leases.LeaseInfo(m.ctx, m.anon, id, true); err != nil || len(info.Keys) != 2 {
			t.Errorf("a key new to the leader: %+v, %v", info, err)
		}
	}
}

// TestNoRenewalAfterSteppingDown: a leader that has stepped down since the last tick renews nothing. The next leader would not know of
// the renewal, and would end the lease early.
func TestNoRenewalAfterSteppingDown(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	m.grant(1, 60)
	m.loop.set(func() { m.loop.status.Leader, m.loop.status.Self = 0, false })
	_, err := m.Leases.renewLocal(m.ctx, m.anon, 1)
	want(t, err, ErrNotLeader)
}

// TestRightsAreAhead: rights that were granted through another member are valid at once, for leases and for writes.
func TestRightsAreAhead(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	m.auth(map[string]storage.Span{"alice": span("a", "b"), "bob": span("b", "c")})
	root, alice, bob := m.login("root", "secret"), m.login("alice", "pw-alice"), m.login("bob", "pw-bob")
	_, _, err := m.Leases.LeaseGrant(m.ctx, alice, 1, 60)
	must(t, err)
	put := &state.Put{Space: mvcc.SpaceEtcd, Key: []byte("a"), Lease: 1}
	_, err = m.Put(m.ctx, alice, put)
	must(t, err)
	change := func(op state.AuthOp) {
		must(t, m.Users.AuthChange(m.ctx, root, &state.AuthChange{Op: op, User: "bob", Role: "alice"}))
	}
	m.mustConfirm()
	m.behind(func() { change(state.UserGrantRole) })
	if _, err = m.Leases.LeaseRenew(m.ctx, bob, 1); err != nil {
		t.Errorf("a lease: %v", err)
	}
	change(state.UserRevokeRole)
	m.behind(func() { change(state.UserGrantRole) })
	if _, err = m.Put(m.ctx, bob, put); err != nil {
		t.Errorf("a write: %v", err)
	}
	change(state.UserRevokeRole)
	_, err = m.Put(m.ctx, bob, put)
	want(t, err, state.ErrPermissionDenied)
}

// TestAlarmIsAhead: an alarm that was cleared through another member does not refuse requests on this one.
func TestAlarmIsAhead(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	alarm := state.Alarm{Member: 2, Kind: state.AlarmNoSpace}
	change := func(raise bool) {
		_, err := m.Alarms.ChangeAlarm(m.ctx, m.anon, state.AlarmChange{Alarm: alarm, Raise: raise})
		must(t, err)
	}
	change(true)
	put := &state.Put{Space: mvcc.SpaceEtcd, Key: []byte("a")}
	_, err := m.Put(m.ctx, m.anon, put)
	want(t, err, state.ErrNoSpace)
	m.behind(func() { change(false) })
	_, err = m.Put(m.ctx, m.anon, put)
	must(t, err)
}

// TestMembersAreAhead: this member finds a member that was added through another one.
func TestMembersAreAhead(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	added := state.Member{ID: 7, PeerURLs: []string{"http://b:1"}, Learner: true}
	m.behind(func() {
		data, err := state.EncodeConf(state.ConfCommand{Who: m.system, Proposal: state.Proposal{Member: 3, Boot: 1, Seq: 1}, Change: state.ConfChange{Op: state.ConfAdd, Member: added}, MaxLearners: 1})
		must(t, err)
		must(t, m.loop.entry(replica.Entry{Conf: data})[0].Err)
	})
	if _, err := m.Membership.MemberUpdate(m.ctx, m.anon, 7, []string{"http://c:1"}); err != nil {
		t.Error(err)
	}
}

// The worst case for an early election: the next leader starts at the instant of the previous
// leader's last confirmation, and the previous leader renews for as long as it can.
func TestGracePeriodCoversRenewalByDeposedLeader(t *testing.T) {
	t.Parallel()
	for _, elections := range [][2]time.Duration{{time.Second, time.Second}, {10 * time.Second, 50 * time.Millisecond}} {
		var both [2]*member
		for i, election := range elections {
			both[i] = start(t, func(o *Options) { o.Election = election })
			both[i].grant(1, 20)
			both[i].putLease("leased", 1)
			both[i].session(sid(1), "10s") // expires after 20s
		}
		deposed, next := both[0], both[1]
		deposed.mustConfirm()
		deposed.loop.set(func() { deposed.loop.readErr = ErrTimeout })
		next.lead(next.member, 2)
		_, err := next.Leases.LeaseRenew(next.ctx, next.anon, 1) // must not shorten the grace period
		must(t, err)
		var window time.Duration
		for ; window < time.Minute; window += 10 * time.Millisecond {
			_, leaseErr := deposed.Leases.renewLocal(deposed.ctx, deposed.anon, 1)
			_, sessionErr := deposed.Sessions.renewHere(deposed.ctx, deposed.anon, sid(1))
			if leaseErr != nil && sessionErr != nil {
				break
			}
			deposed.pass(10 * time.Millisecond)
		}
		next.pass(window + 20*time.Second)
		if lease, session := next.get("leased") != "-", next.lives(sid(1)); window == 0 || !lease || !session {
			t.Errorf("election timeouts %v, renewals for %v: lease exists: %v, session exists: %v", elections, window, lease, session)
		}
	}
}

func TestRenewalLeavesFrozenLeader(t *testing.T) {
	t.Parallel()
	frozen, m := pair(t)
	m.grant(1, 60)
	frozen.loop.handlers[methodLease] = func(ctx context.Context, _ policy.Principal, _ []byte) ([]byte, error) {
		m.lead(m.member, 2)
		m.LeaderChanged(m.loop.Status().Leadership)
		<-ctx.Done()
		return nil, ctx.Err()
	}
	if ttl, err := m.Leases.LeaseRenew(m.ctx, m.anon, 1); ttl != 60 || err != nil {
		t.Errorf("got TTL %d and error %v, want 60", ttl, err)
	}
}

func TestEarlyElectionsRequireFeatureLevel(t *testing.T) {
	t.Parallel()
	for level, want := range map[uint32]bool{9: false, 10: true} {
		if _, m := pairAt(t, level); m.EarlyElections() != want {
			t.Errorf("level %d: got %v, want %v", level, !want, want)
		}
	}
}

func TestRevocationOutlastsProofOfDeposedLeader(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	m.grant(1, 60)
	m.putLease("leased", 1)
	m.session(sid(1), "10s")
	m.loop.set(func() { m.loop.status.Peers = make([]replica.PeerStatus, 2) })
	m.LeaderChanged(m.loop.Status().Leadership)
	elected := m.time.Now()
	answered := make(chan time.Duration, 2)
	lease := later(t, func() error {
		_, err := m.Leases.LeaseRevoke(m.ctx, m.anon, 1)
		answered <- m.time.Now().Sub(elected)
		return err
	})
	testkit.Until(t, "the lease is revoked", func() bool { return m.get("leased") == "-" })
	session := later(t, func() error {
		_, err := m.Discover(m.ctx, m.anon, []catalog.Op{{Verb: catalog.SessionDestroy, Session: &catalog.Session{ID: sid(1)}}})
		answered <- m.time.Now().Sub(elected)
		return err
	})
	testkit.Until(t, "the session is destroyed", func() bool { return !m.lives(sid(1)) })
	// A repeated revocation finds nothing, but must wait too. The clock of the member stands still.
	for name, repeat := range map[string]func(context.Context) error{
		"lease": func(ctx context.Context) error {
			_, err := m.Leases.LeaseRevoke(ctx, m.anon, 1)
			return err
		},
		"session": func(ctx context.Context) error {
			_, err := m.Discover(ctx, m.anon, []catalog.Op{{Verb: catalog.SessionDestroy, Session: &catalog.Session{ID: sid(1)}}})
			return err
		},
	} {
		ctx, cancel := context.WithTimeout(m.ctx, 100*time.Millisecond)
		if err := repeat(ctx); err == nil || errors.Is(err, mvcc.ErrLeaseNotFound) {
			t.Errorf("the second revocation of the %s returned %v, want a timeout", name, err)
		}
		cancel()
	}
	testkit.Until(t, "both are answered", func() bool { m.pass(100 * time.Millisecond); return len(answered) == 2 })
	must(t, errors.Join(lease(), session()))
	if first := min(<-answered, <-answered); first < maxProofAge {
		t.Errorf("a revocation was acknowledged %v after the election, want at least %v", first, maxProofAge)
	}
}

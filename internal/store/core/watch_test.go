package core

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
	"holdfast.dev/holdfast/internal/store/watch"
)

// stream is a watch stream that a test reads.
type stream struct{ *watch.Stream }

func (m *member) stream() stream { return m.streamOf(m.anon, mvcc.SpaceEtcd) }

func (m *member) streamOf(who policy.Principal, space mvcc.SpaceID) stream {
	s := m.NewWatchStream(who, space)
	m.t.Cleanup(s.Close)
	return stream{s}
}

func (s stream) mustWatch(t testing.TB, r watch.Request) int64 {
	t.Helper()
	id, err := s.Watch(r)
	if err != nil {
		t.Fatal(err)
	}
	return id
}

// recv returns the next message, which must be there already or be read without waiting.
func (s stream) recv(t testing.TB) *watch.Message {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	m, err := s.Recv(ctx)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// nothing fails if there is a message.
func (s stream) nothing(t testing.TB) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if m, err := s.Recv(ctx); err == nil {
		t.Fatalf("unexpected message %+v %s", m, describe(m.Events))
	}
}

func (s stream) wantEvents(t testing.TB, id int64, text string) {
	t.Helper()
	m := s.recv(t)
	if m.Kind != watch.Events || m.ID != id || strings.TrimSpace(describe(m.Events)) != text {
		t.Fatalf("got %d %d %v %s, want %d %s", m.Kind, m.ID, m.Reason, describe(m.Events), id, text)
	}
	if last := m.Events[len(m.Events)-1].KV.ModRevision; m.Revision < last {
		t.Fatalf("revision %d before that of its event, %d", m.Revision, last)
	}
}

func (m *member) txnPuts(keys ...string) {
	m.t.Helper()
	x := &state.Txn{Space: mvcc.SpaceEtcd}
	for _, key := range keys {
		x.Success = append(x.Success, state.Op{Put: &state.Put{Key: []byte(key), Value: []byte("v")}})
	}
	if _, err := m.Txn(m.ctx, m.anon, x, false); err != nil {
		m.t.Fatal(err)
	}
}

func (m *member) compact(rev int64) {
	m.t.Helper()
	if _, err := m.Janitor.Compact(m.ctx, m.anon, &state.Compact{Space: mvcc.SpaceEtcd, Revision: rev}, true); err != nil {
		m.t.Fatal(err)
	}
}

func TestWatchRightsAreLookedAtAgain(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	open := m.stream()
	before := open.mustWatch(t, watch.Request{Span: span("a", "")})
	m.auth(map[string]storage.Span{"alice": span("a", "b")})
	// The old stream has no user: it may not go on watching.
	msg := open.recv(t)
	if msg.Kind != watch.Canceled || msg.ID != before {
		t.Fatalf("%+v", msg)
	}
	want(t, msg.Reason, fault.ErrUserEmpty)

	root, alice := m.login("root", "secret"), m.login("alice", "pw-alice")
	s := m.streamOf(alice, mvcc.SpaceEtcd)
	_, err := s.Watch(watch.Request{Span: span("c", "")})
	want(t, err, state.ErrPermissionDenied)
	_, err = s.Watch(watch.Request{Span: span("a", "∞")})
	want(t, err, state.ErrPermissionDenied)
	key, all := s.mustWatch(t, watch.Request{Span: span("ab", "")}), s.mustWatch(t, watch.Request{Span: span("a", "b")})

	// A change that revokes no right ends no watch.
	must(t, m.Users.UserAdd(m.ctx, root, "bob", "x", false))
	_, err = m.Put(m.ctx, root, &state.Put{Space: mvcc.SpaceEtcd, Key: []byte("ab")})
	must(t, err)
	s.wantEvents(t, key, "+ab@2")
	s.wantEvents(t, all, "+ab@2")

	// The right is revoked while the watches wait: they end, and deliver nothing that is written afterwards.
	received := later(t, func() error {
		msg, err := s.Recv(m.ctx)
		if err == nil && (msg.Kind != watch.Canceled || msg.ID != key) {
			err = fmt.Errorf("%+v", msg)
		}
		return err
	})
	must(t, m.Users.AuthChange(m.ctx, root, &state.AuthChange{Op: state.RoleRevoke, Role: "alice", Permission: state.Permission{Span: span("a", "b")}}))
	_, err = m.Put(m.ctx, root, &state.Put{Space: mvcc.SpaceEtcd, Key: []byte("ab")})
	must(t, err)
	must(t, received())
	msg = s.recv(t)
	if msg.Kind != watch.Canceled || msg.ID != all {
		t.Fatalf("%+v %s", msg, describe(msg.Events))
	}
	want(t, msg.Reason, state.ErrPermissionDenied)
	s.nothing(t)
}

// TestProgressByClock: Tick sends progress notifications to watches that want them, after the interval and at most a tenth more.
func TestProgressByClock(t *testing.T) {
	t.Parallel()
	m := start(t, func(o *Options) { o.ProgressInterval = time.Minute })
	s := m.stream()
	id := s.mustWatch(t, watch.Request{Span: span("a", ""), ProgressNotify: true})
	m.pass(time.Minute - 1)
	s.nothing(t)
	m.pass(6 * time.Second)
	if msg := s.recv(t); msg.Kind != watch.Progress || msg.ID != id || msg.Revision != 1 {
		t.Fatalf("%+v", msg)
	}
}

// TestPrevOfAKeyWrittenTwice: a transaction may put a key and delete all keys from a key on. As in etcd, both events have the version from
// before the transaction.
func TestPrevOfAKeyWrittenTwice(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	put := func(key, value string) *state.Put {
		return &state.Put{Space: mvcc.SpaceEtcd, Key: []byte(key), Value: []byte(value)}
	}
	for _, key := range []string{"b", "other"} { // so that the old version is not of the last revision
		_, err := m.Put(m.ctx, m.anon, put(key, "old"))
		must(t, err)
	}
	s := m.NewWatchStream(m.anon, mvcc.SpaceEtcd)
	defer s.Close()
	_, err := s.Watch(watch.Request{Span: storage.Span{Start: []byte("a")}, PrevKV: true})
	must(t, err)
	_, err = m.Txn(m.ctx, m.anon, &state.Txn{Space: mvcc.SpaceEtcd, Success: []state.Op{
		{Put: put("b", "new")}, {Put: put("c", "made and gone")},
		{Delete: &state.Delete{Space: mvcc.SpaceEtcd, Span: storage.Span{Start: []byte("a")}}},
	}}, false)
	must(t, err)
	got, err := s.Recv(m.ctx)
	must(t, err)
	want := []string{"old", "", "old", "", "old"}
	if len(got.Events) != len(want) {
		t.Fatalf("%d events", len(got.Events))
	}
	for i, e := range got.Events {
		prev, err := e.Prev()
		must(t, err)
		if value := ""; prev != nil && string(prev.Value) != want[i] || prev == nil && want[i] != value {
			t.Errorf("event %d of %q: %v before it, want %q", i, e.KV.Key, prev, want[i])
		}
	}
}

func TestWatchOtherSpaceIsAnotherWorld(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	s := m.streamOf(m.system, mvcc.SpaceCA)
	id := s.mustWatch(t, watch.Request{Span: span("revoked/", "revoked0")})
	m.put("revoked/x", "not here")
	s.nothing(t)
	_, err := m.Put(m.ctx, m.system, &state.Put{Space: mvcc.SpaceCA, Key: []byte("revoked/aa/01")})
	must(t, err)
	s.wantEvents(t, id, "+revoked/aa/01@2")
}

func TestRevocationIsTold(t *testing.T) {
	t.Parallel()
	var told []policy.Certificate
	m := start(t, func(o *Options) { o.OnRevoked = func(c []policy.Certificate) { told = append(told, c...) } })
	cert := policy.Certificate{Issuer: "aa", Serial: "01"}
	who := policy.NewHolder("x", cert, policy.RoleAdmin, false)
	_, err := m.Put(m.ctx, who, &state.Put{Space: mvcc.SpaceEtcd, Key: []byte("a")})
	must(t, err)
	_, err = m.Put(m.ctx, m.system, &state.Put{Space: mvcc.SpaceCA, Key: state.RevokedKey(cert)})
	must(t, err)
	if len(told) != 1 || told[0] != cert {
		t.Fatal(told)
	}
	if revoked, err := m.Revoked(cert); err != nil || !revoked {
		t.Fatal(revoked, err)
	}
	_, err = m.Put(m.ctx, who, &state.Put{Space: mvcc.SpaceEtcd, Key: []byte("a")})
	want(t, err, state.ErrRevoked)
	if !m.audit.has("certificate revoked", outcomeDone) || !m.audit.has("put", state.ErrRevoked.Reason) {
		t.Fatal("not in the record")
	}
}

func TestLeaderLost(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	lost := m.LeaderLost()
	if _, none := m.NoLeaderSince(); none {
		t.Fatal("there is a leader")
	}
	m.loop.set(func() {
		m.loop.status.Leader = 0
		m.loop.status.Self = false
		m.loop.status.NoLeaderSince = m.time.Now()
	})
	if _, none := m.NoLeaderSince(); !none {
		t.Fatal("there is no leader")
	}
	m.pass(3*time.Second - 1)
	select {
	case <-lost:
		t.Fatal("too early")
	default:
	}
	m.pass(1)
	<-lost
	m.loop.set(func() { m.loop.status.Leader, m.loop.status.NoLeaderSince = testMember, time.Time{} })
	m.pass(1)
	select {
	case <-m.LeaderLost():
		t.Fatal("there is a leader again")
	default:
	}
}

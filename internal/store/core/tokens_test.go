package core

import (
	"bytes"
	"encoding/binary"
	"errors"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// together runs a request of a member, and applies its entry on the other members before the calling one.
func together(t *testing.T, m *member, f func() error, others ...*member) []byte {
	t.Helper()
	m.loop.set(func() { m.loop.keep = true })
	wait := later(t, f)
	var data []byte
	testkit.Until(t, "in the log", func() bool {
		m.loop.mu.Lock()
		defer m.loop.mu.Unlock()
		if len(m.loop.kept) > 0 {
			data = bytes.Clone(m.loop.kept[0])
		}
		return data != nil
	})
	for _, other := range others {
		other.loop.apply(bytes.Clone(data))
	}
	m.loop.release()
	must(t, wait())
	return data
}

// loggedIn returns two members of one cluster, and a token that the first has issued to alice. If told is set, the second one has applied
// the login.
func loggedIn(t *testing.T, told bool) (a, b *member, token string, data []byte) {
	t.Helper()
	a, b = pair(t)
	for _, m := range []*member{a, b} { // they do not share a log
		m.auth(map[string]storage.Span{"alice": span("a", "b")})
	}
	var others []*member
	if told {
		others = []*member{b}
	}
	data = together(t, a, func() (err error) {
		token, err = a.Logins.Authenticate(a.ctx, a.anon, "alice", "pw-alice")
		return err
	}, others...)
	return a, b, token, data
}

func (m *member) cutOff() { m.loop.set(func() { m.loop.callErr = errors.New("unreachable") }) }

func (m *member) knows(token string) error {
	_, err := m.Logins.Identify(m.anon, token)
	return err
}

// TestLoginOutlivesItsMember: a token is valid on every member, also if the member that issued it is gone.
func TestLoginOutlivesItsMember(t *testing.T) {
	t.Parallel()
	_, b, token, data := loggedIn(t, true)
	if bytes.Contains(data, []byte(token[:tokenLetters])) {
		t.Error("the log holds a token that is good")
	}
	b.cutOff()
	who, err := b.Logins.Identify(b.anon, token)
	must(t, err)
	must(t, b.canRead(who, "a"))
	root := b.login("root", "secret")
	must(t, b.Users.ChangePassword(b.ctx, root, "alice", "pw-alice"))
	want(t, b.knows(token), ErrInvalidToken)
}

// TestTokenBeforeTheLog: a client may use a token on a member that has not applied the login yet.
func TestTokenBeforeTheLog(t *testing.T) {
	t.Parallel()
	_, b, token, data := loggedIn(t, false)
	b.cutOff()
	want(t, b.knows(token), ErrInvalidToken)
	b.loop.set(func() { b.loop.readErr = replica.ErrNoLeader })
	want(t, b.knows(token), ErrNoLeader) // it cannot know
	b.loop.set(func() { b.loop.readErr = nil })
	b.behind(func() { b.loop.apply(data) })
	must(t, b.knows(token))
}

// TestTokenThatWasMissed: a member that has restarted asks the others, and stores the answer.
func TestTokenThatWasMissed(t *testing.T) {
	t.Parallel()
	_, b, token, _ := loggedIn(t, false)
	must(t, b.knows(token))
	b.cutOff()
	b.pass(200 * time.Second)
	must(t, b.knows(token))
}

// TestTokenEndedForOne: a member that is behind may not know the change that ended a token, so its answer is ignored.
func TestTokenEndedForOne(t *testing.T) {
	t.Parallel()
	a, b, token, _ := loggedIn(t, false)
	root := b.login("root", "secret")
	must(t, b.Users.AuthChange(b.ctx, root, &state.AuthChange{Op: state.AuthDisable}))
	must(t, b.Users.AuthChange(b.ctx, b.anon, &state.AuthChange{Op: state.AuthEnable}))
	must(t, a.knows(token))
	want(t, b.knows(token), ErrInvalidToken)
}

// TestTokensInUseAreTold: a client that has used one member for a long time can switch to another one.
func TestTokensInUseAreTold(t *testing.T) {
	t.Parallel()
	a, b, token, _ := loggedIn(t, true)
	b.cutOff()
	for range 10 {
		b.pass(100 * time.Second)
		must(t, a.knows(token))
		a.loop.set(func() { a.loop.keep = true })
		a.pass(100 * time.Second)
		a.loop.set(func() {
			for _, data := range a.loop.kept {
				b.loop.apply(bytes.Clone(data))
			}
		})
		a.loop.release()
	}
	must(t, b.knows(token))
	batches := a.loop.batches
	a.pass(100 * time.Second)
	a.pass(100 * time.Second)
	if a.loop.batches != batches {
		t.Error("a token that nobody uses is told of")
	}
	must(t, a.knows(token)) // the other one has seen it since
	a.pass(301 * time.Second)
	a.cutOff()
	want(t, a.knows(token), ErrInvalidToken)
}

// TestTokensBeforeTheRaise: tokens that were issued below LoginLevel stay valid, on every member.
func TestTokensBeforeTheRaise(t *testing.T) {
	t.Parallel()
	a, b := pairAt(t, state.LoginLevel-1)
	for _, m := range []*member{a, b} {
		m.auth(map[string]storage.Span{"alice": span("a", "b")})
	}
	token, err := a.Logins.Authenticate(a.ctx, a.anon, "alice", "pw-alice")
	must(t, err)
	for _, m := range []*member{a, b} {
		for _, id := range []uint64{1, 2} {
			_, err := m.propose(m.ctx, m.system, &state.MemberPublish{ID: id, Name: "m", FeatureLevel: state.LoginLevel})
			must(t, err)
		}
		_, err := m.propose(m.ctx, m.system, &state.RaiseLevel{Level: state.LoginLevel})
		must(t, err)
	}
	must(t, a.knows(token))
	must(t, b.knows(token))
	b.cutOff()
	b.pass(tokenCacheTTL)
	must(t, b.knows(token))
}

// TestLoginsOfThePast: a member that was down applies old logins, and the changes that ended them, all at once. None of these tokens becomes
// valid again.
func TestLoginsOfThePast(t *testing.T) {
	t.Parallel()
	_, b, token, data := loggedIn(t, false)
	b.cutOff()
	b.loop.apply(bytes.Clone(data))
	b.time.mu.Lock() // the log covers a long time, and b applies it at once
	now := b.time.now
	b.time.now = now.Add(2 * b.Logins.tokens.ttl)
	b.time.mu.Unlock()
	_, err := b.propose(b.ctx, b.system, &state.Put{Space: mvcc.SpaceEtcd, Key: []byte("x")})
	must(t, err)
	b.time.mu.Lock()
	b.time.now = now
	b.time.mu.Unlock()
	want(t, b.knows(token), ErrInvalidToken)

	_, b, token, data = loggedIn(t, false)
	b.cutOff()
	entries := []replica.Entry{{Data: bytes.Clone(data)}}
	for i, op := range []state.AuthOp{state.AuthDisable, state.AuthEnable} {
		off, err := state.EncodeBatch(state.Proposal{Member: 1, Boot: 99, Seq: uint64(i + 1)}, []state.Call{{Who: b.system, Request: &state.AuthChange{Op: op}}})
		must(t, err)
		entries = append(entries, replica.Entry{Data: off})
	}
	b.loop.set(func() {
		for i := range entries {
			b.loop.index++
			entries[i].Index, entries[i].Term = b.loop.index, b.loop.status.Term
		}
	})
	_, err = b.Apply(entries)
	must(t, err)
	want(t, b.knows(token), ErrInvalidToken)
}

// TestTokenThatIsAboutToEnd: authentication was turned off and on, and the machine has applied that, but the tokens are not dropped yet. In
// that moment no other member may get the answer that they are valid in the new user store.
func TestTokenThatIsAboutToEnd(t *testing.T) {
	t.Parallel()
	a, _, token, _ := loggedIn(t, true)
	must(t, a.knows(token))
	calls := []state.Call{{Who: a.system, Request: &state.AuthChange{Op: state.AuthDisable}}, {Who: a.system, Request: &state.AuthChange{Op: state.AuthEnable}}}
	data, err := state.EncodeBatch(state.Proposal{Member: 1, Boot: 99, Seq: 1}, calls)
	must(t, err)
	machine := a.current.Load().machine
	_, err = machine.Apply([]state.Entry{{Index: machine.Applied() + 1, Term: 1, Data: data}})
	must(t, err)
	answer, err := a.Logins.serveToken(a.ctx, policy.NewMember("b", policy.Certificate{}), []byte(token))
	if err == nil && binary.BigEndian.Uint64(answer) >= a.authView().Revision() {
		t.Error("another member is told that the token is good")
	}
	a.Logins.tokens.mu.Lock()
	defer a.Logins.tokens.mu.Unlock()
	for _, x := range a.Logins.tokens.usedLocked(a.clock().Add(a.Logins.tokens.ttl / 2)) {
		if x.Revision >= a.authView().Revision() {
			t.Error("the log is told that the token is good")
		}
	}
}

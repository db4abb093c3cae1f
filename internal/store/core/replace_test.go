package core

import (
	"slices"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
)

// loses has the third of a trio fall silent a minute ago.
func (m *member) loses(id uint64) {
	m.pass(time.Minute)
	m.loop.set(func() {
		for i := range m.loop.status.Peers {
			if p := &m.loop.status.Peers[i]; p.ID == id {
				*p = replica.PeerStatus{Peer: p.Peer, HeardAt: m.time.Now().Add(-time.Minute)}
			}
		}
	})
}

// catchesUp has a learner hold the whole log.
func (m *member) catchesUp(id uint64) {
	m.loop.set(func() {
		m.loop.status.Peers = append(m.loop.status.Peers, replica.PeerStatus{Peer: replica.Peer{ID: id}, ActiveSince: m.time.Now(), Active: true, Match: m.loop.status.Last + 1})
	})
}

func (m *member) voters() (ids []uint64) {
	g := m.acquire()
	defer g.release()
	ids, _ = g.machine.ConfState()
	return ids
}

func TestReplaceMember(t *testing.T) {
	t.Parallel()
	replace := func(m *member, name, url string) (state.Member, bool, error) {
		added, _, found, err := m.Membership.ReplaceMember(m.ctx, m.anon, name, []string{url})
		return added, found, err
	}
	t.Run("by address, and the exchange", func(t *testing.T) {
		m := trio(t)
		m.loses(3)
		added, found, err := replace(m, "new", "http://c:1")
		if err != nil || !found || !added.Learner {
			t.Fatal(added, found, err)
		}
		if v := m.voters(); len(v) != 3 {
			t.Fatalf("voters before it has caught up: %v", v)
		}
		m.connect(map[uint64]time.Duration{2: time.Hour, 3: 0}) // it answers again
		m.catchesUp(added.ID)
		_, err = m.Membership.MemberPromote(m.ctx, m.anon, added.ID)
		want(t, err, errMemberActive)
		if v := m.voters(); !slices.Equal(v, []uint64{1, 2, 3}) {
			t.Fatalf("voters %v", v)
		}
		m.loses(3)
		m.catchesUp(added.ID)
		all, err := m.Membership.MemberPromote(m.ctx, m.anon, added.ID)
		must(t, err)
		if slices.ContainsFunc(all, func(x state.Member) bool { return x.ID == 3 }) || len(all) != 3 || len(m.voters()) != 3 {
			t.Fatalf("%+v", all)
		}
	})
	t.Run("only the lost one declares how values are encrypted", func(t *testing.T) {
		m := trioWith(t, func(o *Options) { unsealing(t, o) })
		m.declareAs(3, "gcm:key1")
		m.loses(3)
		added, _, err := replace(m, "c", "http://c:1")
		must(t, err)
		m.catchesUp(added.ID)
		_, err = m.Membership.MemberPromote(m.ctx, m.anon, added.ID)
		want(t, err, errLastEncryptionConfig)
		m.declareAs(2, "gcm:key1")
		_, err = m.Membership.MemberPromote(m.ctx, m.anon, added.ID)
		must(t, err)
	})
	t.Run("by name, at another address", func(t *testing.T) {
		m := trio(t)
		m.loses(3)
		if _, found, err := replace(m, "c", "http://d:1"); err != nil || !found {
			t.Fatal(found, err)
		}
	})
	t.Run("nobody is lost", func(t *testing.T) {
		m := trio(t)
		for _, name := range []string{"a", "b", "c", "d", ""} {
			if _, found, err := replace(m, name, "http://d:1"); err != nil || found {
				t.Errorf("%q: %v %v", name, found, err)
			}
		}
		if _, found, err := replace(m, "c", "http://c:1"); err != nil || found { // the address is refused to whoever is added
			t.Error(found, err)
		}
	})
	t.Run("heard of a moment ago", func(t *testing.T) {
		m := trio(t)
		m.loses(3)
		m.loop.set(func() {
			for i := range m.loop.status.Peers {
				m.loop.status.Peers[i].HeardAt = m.time.Now().Add(-lostMemberTimeout + time.Second)
			}
		})
		_, _, err := replace(m, "c", "http://c:1")
		want(t, err, errMemberActive)
		m.pass(time.Second)
		_, _, err = replace(m, "c", "http://c:1")
		must(t, err)
	})
	t.Run("this member has started a moment ago", func(t *testing.T) {
		m := trio(t)
		m.loop.set(func() {
			m.loop.status.Peers = []replica.PeerStatus{{Peer: replica.Peer{ID: 2}}, {Peer: replica.Peer{ID: 3}}}
		})
		_, _, err := replace(m, "c", "http://c:1")
		want(t, err, errMemberActive)
	})
	t.Run("no majority", func(t *testing.T) {
		m := trio(t)
		m.loses(3)
		m.loses(2)
		_, _, err := replace(m, "c", "http://c:1")
		want(t, err, ErrUnhealthy)
	})
	t.Run("the admission is cut off, and the next one has another name and address", func(t *testing.T) {
		m := trio(t)
		m.loses(3)
		_, err := m.Membership.MemberUpdate(m.ctx, m.anon, 3, []string{state.SuccessorURL(77)})
		must(t, err)
		added, found, err := replace(m, "d", "http://d:1")
		if err != nil || !found {
			t.Fatal(found, err)
		}
		if old, ok := replacedBy(m.memberList(), added.ID); !ok || old.ID != 3 {
			t.Error(old, ok)
		}
	})
	t.Run("the successor is lost too", func(t *testing.T) {
		m := trio(t)
		m.loses(3)
		first, _, err := replace(m, "c", "http://c:1")
		must(t, err)
		if _, found, err := replace(m, "c", "http://c:1"); err != nil || found {
			t.Fatal("one that was admitted a moment ago is not replaced", found, err)
		}
		_, err = m.propose(m.ctx, m.system, &state.MemberPublish{ID: first.ID, Name: "c"})
		must(t, err)
		m.catchesUp(first.ID)
		m.loses(first.ID)
		second, found, err := replace(m, "c", "http://c:1")
		if err != nil || !found || second.ID == first.ID {
			t.Fatal(second, found, err)
		}
		if old, ok := replacedBy(m.memberList(), second.ID); !ok || old.ID != 3 || len(m.memberList()) != 4 {
			t.Error(old, ok, m.memberList())
		}
	})
}

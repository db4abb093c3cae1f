package core

import (
	"context"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/store/catalog"
)

// settle ticks a few times and returns the result of the last call of Idle.
func (m *member) settle() (wake <-chan struct{}) {
	m.t.Helper()
	must(m.t, m.Janitor.housekeep(m.ctx))
	for range 4 {
		m.pass(100 * time.Millisecond)
		wake = m.Idle(m.time.Now())
	}
	return wake
}

// TestIdleEnds: everything that depends on Tick wakes an idle member, which then stays awake for
// as long as the deadline exists.
func TestIdleEnds(t *testing.T) {
	t.Parallel()
	for _, x := range []struct {
		name     string
		do       func(*member)
		deadline bool
	}{
		{"a put", func(m *member) { m.put("a", "1") }, false},
		{"waiting for a tick", func(m *member) { m.leadership.next() }, false},
		{"a lease", func(m *member) { m.grant(1, 60) }, true},
		{"a session", func(m *member) { m.session("11111111-1111-1111-1111-111111111111", "60s") }, true},
		{"a blocking query", func(m *member) {
			ctx, cancel := context.WithCancel(m.ctx)
			result := m.blocked(ctx, m.anon, LookupRequest{Query: catalog.Query{Kind: catalog.QueryPair, Name: "a"}, MinIndex: 1000, Wait: time.Minute})
			m.t.Cleanup(func() { cancel(); _, _ = result() })
		}, true},
	} {
		t.Run(x.name, func(t *testing.T) {
			m := start(t, nil)
			wake := m.settle()
			if wake == nil {
				t.Fatal("a member without work is not idle")
			}
			if len(wake) > 0 {
				<-wake
			}
			x.do(m)
			<-wake
			if m.Idle(m.time.Now()) != nil {
				t.Error("the member is idle again before a tick")
			}
			if awake := m.settle() == nil; awake != x.deadline {
				t.Errorf("awake is %v", awake)
			}
		})
	}
}

func TestNeverIdle(t *testing.T) {
	t.Parallel()
	follower := start(t, nil)
	follower.lead(testMember+1, 2)
	for name, m := range map[string]*member{
		"a follower":                      follower,
		"frequent progress notifications": start(t, func(o *Options) { o.ProgressInterval = 5 * time.Second }),
	} {
		if m.settle() != nil {
			t.Errorf("%s: the member is idle", name)
		}
	}
}

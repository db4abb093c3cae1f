package core

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// startWithSpace starts a member with a quota of 1,000 bytes and a reserve of 100 bytes. The returned
// function sets the free space, and checks the causes of the member's alarm after a while.
func startWithSpace(t *testing.T, level uint32) (*member, func(free int64, want state.AlarmCause)) {
	var disk atomic.Int64
	disk.Store(1000)
	m := startFounded(t, testMember, founding{[]state.Member{{ID: testMember, PeerURLs: []string{"http://a:1"}}}, level}, func(o *Options) {
		o.KnownLevel, o.Limits.QuotaBytes, o.Limits.ReserveBytes = level, 1000, 100
		o.FreeDisk = func() (int64, error) { return disk.Load(), nil }
	})
	m.put("a", "1")
	return m, func(free int64, want state.AlarmCause) {
		t.Helper()
		disk.Store(free)
		m.pass(10 * time.Second)
		m.pass(10 * time.Second)
		s, err := m.Status(m.ctx, m.system)
		must(t, err)
		if got := s.AlarmCauses[testMember]; got != want {
			t.Fatalf("with %d bytes free, the causes are %03b, want %03b", free, got, want)
		}
	}
}

func largePut() *state.Put {
	return &state.Put{Space: mvcc.SpaceEtcd, Key: []byte("b"), Value: []byte(strings.Repeat("x", 2000))}
}

func TestDiskFillsAndEmptiesDuringQuotaAlarm(t *testing.T) {
	t.Parallel()
	m, expect := startWithSpace(t, state.AlarmCauseLevel)
	_, err := m.Put(m.ctx, m.anon, largePut())
	want(t, err, state.ErrNoSpace)
	expect(1000, state.CauseQuota)
	expect(50, state.CauseQuota|state.CauseDisk)
	expect(150, state.CauseQuota|state.CauseDisk)
	expect(200, state.CauseQuota)
	m.restartClock()
	expect(200, 0)
}

func TestDiskAlarmBecomesQuotaAlarmAboveTheQuota(t *testing.T) {
	t.Parallel()
	m, expect := startWithSpace(t, state.AlarmCauseLevel)
	expect(50, state.CauseDisk)
	m.limits.QuotaBytes = 1
	expect(200, state.CauseQuota)
}

func TestAlarmsBelowTheLevelOfCauses(t *testing.T) {
	t.Parallel()
	m, expect := startWithSpace(t, state.AlarmCauseLevel-1)
	expect(50, state.CauseUnknown)
	expect(200, 0)
	_, err := m.Put(m.ctx, m.anon, largePut())
	want(t, err, state.ErrNoSpace)
	expect(50, state.CauseUnknown)
	expect(200, state.CauseUnknown)
}

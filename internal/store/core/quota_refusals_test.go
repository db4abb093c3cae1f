package core

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestRefusalsAreRecentUntilTheQuotaIsRaisedOrTimePasses(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		then   func(*member)
		recent int64
	}{
		"another quota is set": {func(m *member) { m.limit(mvcc.SpaceEtcd, "b/", 5000) }, 2},
		"the quota is lowered": {func(m *member) { m.limit(mvcc.SpaceEtcd, "a/", 500) }, 2},
		"the quota is raised":  {func(m *member) { m.limit(mvcc.SpaceEtcd, "a/", 5000) }, 0},
		"the quota is removed": {func(m *member) { m.limit(mvcc.SpaceEtcd, "a/", 0) }, 0},
		"a minute passes":      {func(m *member) { m.pass(time.Minute) }, 2},
		"an hour passes":       {func(m *member) { m.pass(refusalMemory) }, 0},
	} {
		m := start(t, nil)
		m.limit(mvcc.SpaceEtcd, "a/", 1000)
		want(t, m.tryPut("a/1", 2000), state.ErrNoSpace)
		want(t, m.tryPut("a/2", 2000), state.ErrNoSpace)

		test.then(m)

		got := m.Prefixes.QuotaRefusals()
		if got.Prefix.Recent != test.recent || got.Prefix.Total != 2 || got.Store.Total+got.Alarm.Total != 0 {
			t.Errorf("%s: got %+v, want 2 refusals by a prefix, of which %d are recent", name, got, test.recent)
		}
	}
}

func TestRefusalsOfTheStoreAreCountedWithAndWithoutAnAlarm(t *testing.T) {
	t.Parallel()
	m := start(t, func(o *Options) {
		serverDefaults(o)
		o.Limits.RequestBytes = 2 * smallQuota
	})
	want(t, m.tryPut("huge", smallQuota), state.ErrNoSpace)
	m.fillWithKeys()

	if got := m.Prefixes.QuotaRefusals(); got.Store.Recent != 1 || got.Alarm.Total != 1 || got.Prefix.Total != 0 {
		t.Errorf("got %+v, want one refusal by the store and one by the alarm", got)
	}
}

func TestDeniedWriteIsNoRefusalOfAQuota(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	m.limit(mvcc.SpaceEtcd, "b/", 1)
	m.auth(map[string]storage.Span{"alice": span("a/", "a0")})

	_, err := m.Put(m.ctx, m.login("alice", "pw-alice"), &state.Put{Space: mvcc.SpaceEtcd, Key: []byte("b/1")})

	want(t, err, state.ErrPermissionDenied)
	if got := m.Prefixes.QuotaRefusals(); got != (QuotaRefusals{}) {
		t.Errorf("got %+v, want no refusals", got)
	}
}

func TestRefusalsAreLoggedOnceAMinuteWithoutThePrefix(t *testing.T) {
	t.Parallel()
	log := testkit.NewLog(t, "member")
	m := start(t, func(o *Options) { o.Logger = slog.New(slog.NewTextHandler(log, nil)) })
	m.limit(mvcc.SpaceEtcd, "payroll/", 1000)
	for range 50 {
		want(t, m.tryPut("payroll/1", 2000), state.ErrNoSpace)
	}
	m.pass(refusalLogEvery)
	want(t, m.tryPut("payroll/1", 2000), state.ErrNoSpace)

	text := log.String()
	if strings.Count(text, "refused writes") != 2 || !strings.Contains(text, "writes=50 ") || strings.Contains(text, "payroll") {
		t.Errorf("the log is\n%s\nwant lines for 1 and for 50 writes, without the prefix", text)
	}
}

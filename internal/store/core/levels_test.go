package core

import (
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/base/limits"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// upgrading is the leader in a cluster of two. Tests set what the other member publishes.
type upgrading struct {
	*member
}

const otherMember = 0xb2

func startUpgrading(t *testing.T) upgrading {
	t.Helper()
	return upgrading{startFounded(t, testMember, founding{[]state.Member{
		{ID: testMember, PeerURLs: []string{"http://a:1"}}, {ID: otherMember, PeerURLs: []string{"http://b:1"}},
	}, state.StaticLevel}, nil)}
}

// other publishes the level that the other member knows.
func (u upgrading) other(level uint32) {
	u.t.Helper()
	_, err := u.propose(u.ctx, u.system, &state.MemberPublish{ID: otherMember, Name: "b", FeatureLevel: level})
	must(u.t, err)
	u.pass(10 * time.Second)
	u.pass(10 * time.Second)
}

func (u upgrading) status() Status {
	u.t.Helper()
	s, err := u.Status(u.ctx, u.system)
	must(u.t, err)
	return s
}

// wait advances the clock and checks the level afterwards.
func (u upgrading) wait(d time.Duration, want uint32) {
	u.t.Helper()
	u.pass(d)
	u.pass(10 * time.Second)
	if got := u.status().FeatureLevel; got != want {
		u.t.Fatalf("after %v the feature level is %d, want %d", d, got, want)
	}
}

// TestNewCluster: members that never ran an earlier version have nothing to go back to.
func TestNewCluster(t *testing.T) {
	t.Parallel()
	u := startUpgrading(t)
	must(t, u.Publish(u.ctx, "a", nil))
	u.wait(time.Hour, state.StaticLevel)
	if w := u.status().Upgrade.Waiting; len(w) != 1 || w[0].ID != otherMember {
		t.Fatalf("waiting for %+v", w)
	}
	u.other(state.MaxLevel)
	u.wait(0, state.MaxLevel)
	if got := u.status().Upgrade; got.Level != 0 {
		t.Fatalf("%+v", got)
	}
}

// TestTimeToGoBack: after an upgrade the level is raised only after a delay, counted from the upgrade of the last member.
func TestTimeToGoBack(t *testing.T) {
	t.Parallel()
	u := startUpgrading(t)
	u.other(state.StaticLevel)
	must(t, u.Publish(u.ctx, "a", nil))
	u.wait(48*time.Hour, state.StaticLevel)
	u.other(state.MaxLevel)
	until := u.status().Upgrade.Until
	if d := until.Sub(u.time.Now()); d < 23*time.Hour || d > 24*time.Hour {
		t.Fatalf("one can go back for another %v", d)
	}
	u.wait(23*time.Hour, state.StaticLevel)
	if got := u.status().Upgrade.Until; !got.Equal(until) {
		t.Fatalf("the time to go back has moved from %v to %v", until, got)
	}
	u.other(state.StaticLevel) // it goes back
	if got := u.status().Upgrade; !got.Until.IsZero() || len(got.Waiting) != 1 || got.Waiting[0].Name != "b" {
		t.Fatalf("%+v", got)
	}
	u.wait(48*time.Hour, state.StaticLevel)
	u.other(state.MaxLevel) // and comes again: a new day
	u.wait(23*time.Hour, state.StaticLevel)
	u.wait(time.Hour, state.MaxLevel)
}

// TestUpgradeUnderFormerLeader: a member that is upgraded while the leader runs the earlier version writes the upgrade row itself.
func TestUpgradeUnderFormerLeader(t *testing.T) {
	t.Parallel()
	u := startUpgrading(t)
	for _, id := range []uint64{testMember, otherMember} { // published by the earlier version, which wrote no upgrade row
		_, err := u.propose(u.ctx, u.system, &state.MemberPublish{ID: id, Name: "x", FeatureLevel: state.StaticLevel})
		must(t, err)
	}
	must(t, u.Publish(u.ctx, "a", nil))
	_, err := u.propose(u.ctx, u.system, &state.MemberPublish{ID: otherMember, Name: "b", FeatureLevel: state.MaxLevel})
	must(t, err)
	u.wait(23*time.Hour, state.StaticLevel)
	u.wait(24*time.Hour, state.MaxLevel)
}

// interleaved calls apply after the first read of the members' lowest level or of the upgrade row, and
// before the second.
type interleaved struct {
	*state.Machine
	reads int
	apply func()
}

func (m *interleaved) read() {
	m.reads++
	if m.reads == 2 {
		m.apply()
	}
}

func (m *interleaved) LowestLevel() uint32 {
	m.read()
	return m.Machine.LowestLevel()
}

func (m *interleaved) Space(id mvcc.SpaceID) *mvcc.Space {
	m.read()
	return m.Machine.Space(id)
}

// publish publishes the level of a member, without the upgrade row and without a tick.
func (u upgrading) publish(id uint64, level uint32) {
	u.t.Helper()
	_, err := u.propose(u.ctx, u.system, &state.MemberPublish{ID: id, Name: "x", FeatureLevel: level})
	must(u.t, err)
}

func TestUpgradeBetweenTheReadsOfTheLeaderLeavesTimeToGoBack(t *testing.T) {
	t.Parallel()
	u := startUpgrading(t)
	u.publish(testMember, state.StaticLevel)
	u.publish(otherMember, state.StaticLevel)
	g := u.acquire()
	defer g.release()

	u.Levels.advance(&interleaved{Machine: g.machine, apply: func() {
		must(t, u.Publish(u.ctx, "a", nil))
		u.publish(otherMember, state.MaxLevel)
	}}, u.time.Now())

	u.wait(0, state.StaticLevel)
	u.wait(23*time.Hour, state.StaticLevel)
	u.wait(2*time.Hour, state.MaxLevel)
}

func TestMemberThatSkipsTheVersionOfTheLeaderLeavesTimeToGoBack(t *testing.T) {
	t.Parallel()
	u := startUpgrading(t)
	u.other(state.StaticLevel)
	must(t, u.Publish(u.ctx, "a", nil))

	g := u.acquire()
	_, revision, err := readUpgrade(g.machine)
	g.release()
	must(t, err)
	txn, err := writeUpgrade(upgradeRow{Level: state.MaxLevel + 1}, revision)
	must(t, err)
	_, err = u.propose(u.ctx, u.system, txn)
	must(t, err)
	u.other(state.MaxLevel + 1)

	u.wait(23*time.Hour, state.StaticLevel)
	u.wait(time.Hour, state.MaxLevel)
}

func TestFinishUpgrade(t *testing.T) {
	t.Parallel()
	u := startUpgrading(t)
	u.auth(map[string]storage.Span{"alice": span("a", "b")})
	root := u.login("root", "secret")
	u.other(state.StaticLevel)
	must(t, u.Publish(u.ctx, "a", nil))
	_, err := u.Levels.FinishUpgrade(u.ctx, root)
	want(t, err, errMembersNotUpgraded)
	u.other(state.MaxLevel)
	root = u.login("root", "secret")
	_, err = u.Levels.FinishUpgrade(u.ctx, u.login("alice", "pw-alice"))
	want(t, err, state.ErrPermissionDenied)
	_, err = u.Levels.FinishUpgrade(u.ctx, u.anon)
	if err == nil {
		t.Fatal("nobody finished the upgrade")
	}
	_, err = u.Levels.FinishUpgrade(u.ctx, root)
	want(t, err, errMembersUnreachable)
	if got := u.status().FeatureLevel; got != state.StaticLevel {
		t.Fatalf("raised to %d by a refusal", got)
	}
	u.connect(map[uint64]time.Duration{otherMember: 0})
	level, err := u.Levels.FinishUpgrade(u.ctx, root)
	must(t, err)
	if level != state.MaxLevel || !u.audit.has("upgrade finish", "asked") {
		t.Fatalf("level %d, or it is not in the record", level)
	}
	_, err = u.Levels.FinishUpgrade(u.ctx, root)
	want(t, err, errNoUpgrade)
}

// TestNoLargeRequestWhileMembersMayGoBack: the earlier version could not read its own log with such a request.
func TestNoLargeRequestWhileMembersMayGoBack(t *testing.T) {
	t.Parallel()
	u := startUpgrading(t)
	u.limits.RequestBytes = limits.MaxRequest
	u.other(state.StaticLevel)
	must(t, u.Publish(u.ctx, "a", nil))
	u.other(state.MaxLevel)
	put := func() error {
		_, err := u.Put(u.ctx, u.anon, &state.Put{Space: mvcc.SpaceEtcd, Key: []byte("a"), Value: make([]byte, limits.FirstMaxRequest+1)})
		return err
	}
	want(t, put(), ErrTooLarge)
	u.connect(map[uint64]time.Duration{otherMember: 0})
	_, err := u.Levels.FinishUpgrade(u.ctx, u.system)
	must(t, err)
	must(t, put())
}

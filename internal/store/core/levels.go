package core

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// defaultLevelDelay is how long the feature level stays unchanged after an upgrade, so that members
// can still be downgraded.
const defaultLevelDelay = 24 * time.Hour

// upgradeKey is a key in SpaceSystem that exists if any member runs or has run an earlier version.
// Because upgradeKey is an ordinary key, members running earlier versions also replicate it. The
// key survives leader changes and a restart of all members.
const upgradeKey = "upgrade"

// upgradeRow is the value of upgradeKey. If a feature level has no row, every version that the
// cluster has run supports that level, and no downgrade window is needed.
type upgradeRow struct {
	Level uint32 `json:"level"`           // level that the upgraded members support
	Since int64  `json:"since,omitempty"` // when the leader first saw that all members support Level, in Unix milliseconds, or 0
}

// Upgrade describes a pending increase of the feature level. The zero value means that no increase
// is pending.
type Upgrade struct {
	Level   uint32         // the new level
	Until   time.Time      // when the level will be raised; zero until all members support it
	Waiting []state.Member // members that have not published support for the new level
}

// Levels is the part of Core that raises the cluster's feature level once all members support a
// higher level; callers reach it as Core.Levels.
type Levels struct {
	*base
	absent  func() []state.Member // returns the members that are not connected
	highest uint32                // level that this member publishes
	delay   time.Duration         // how long a downgrade remains possible after an upgrade
	nextAt  time.Time             // time of the next check; used only by tick
}

// levelState is the part of the state machine that decides on the feature level. The applier can change
// it between any two calls.
type levelState interface {
	Members() []state.Member
	MemberLevel(id uint64) uint32
	LowestLevel() uint32
	Space(mvcc.SpaceID) *mvcc.Space
	Engine() *storage.Engine
}

// Errors returned by FinishUpgrade.
var (
	errNoUpgrade          = fault.New(fault.Conflict, "there is no upgrade to finish")
	errMembersNotUpgraded = fault.New(fault.Conflict, "some members run an earlier version")
	errMembersUnreachable = fault.New(fault.Conflict, "a member is unreachable, so its version is unknown")
)

// FinishUpgrade raises the feature level immediately if all members are connected and support a
// higher level, and returns the new level. Afterwards, members cannot be downgraded to a version
// that does not support that level.
func (l *Levels) FinishUpgrade(ctx context.Context, who policy.Principal) (uint32, error) {
	if err := l.checkRead(ctx, false); err != nil {
		return 0, err
	}
	if err := l.control(who, policy.FinishUpgrade, ""); err != nil {
		return 0, err
	}
	g := l.acquire()
	u, err := l.planned(g.machine)
	level := g.machine.FeatureLevel()
	g.release()
	switch {
	case err != nil:
		return 0, err
	case u.Level == 0:
		return 0, errNoUpgrade.WithHint("the cluster is at feature level %d, the highest that this version supports", level)
	case len(u.Waiting) > 0:
		return 0, errMembersNotUpgraded.WithHint("member %s has not reported support for feature level %d; upgrade it to this version, or remove it",
			strings.TrimSpace(fmt.Sprintf("%016x %s", u.Waiting[0].ID, u.Waiting[0].Name)), u.Level)
	}
	// A member that was stopped for a downgrade could not start again.
	if absent := l.absent(); len(absent) > 0 {
		return 0, errMembersUnreachable.WithHint("start member %016x %s with this version, or remove it if it is permanently lost", absent[0].ID, absent[0].Name)
	}
	if err := l.commitAudit(who, policy.FinishUpgrade.String(), fmt.Sprintf("level %d", u.Level)); err != nil {
		return 0, err
	}
	res, err := call[*state.PublishResult](l.base, ctx, l.system, &state.RaiseLevel{Level: u.Level})
	if errors.Is(err, state.ErrLevelLocked) { // the level was already raised, or a member was just downgraded
		return 0, errNoUpgrade.WithHint("check `holdfast status` and try again")
	}
	if err != nil {
		return 0, err
	}
	return res.Level, nil
}

// planned returns the pending increase of the feature level. The caller must have acquired m.
func (l *Levels) planned(m *state.Machine) (Upgrade, error) {
	if m.FeatureLevel() >= l.highest {
		return Upgrade{}, nil
	}
	u := Upgrade{Level: l.highest}
	for _, member := range m.Members() {
		if m.MemberLevel(member.ID) < l.highest {
			u.Waiting = append(u.Waiting, member)
		}
	}
	row, _, err := readUpgrade(m)
	if err == nil && len(u.Waiting) == 0 && row.Level >= u.Level && row.Since != 0 {
		u.Until = time.UnixMilli(row.Since).Add(l.delay)
	}
	return u, err
}

// readUpgrade returns the upgrade row and its revision, which is 0 if the row does not exist.
func readUpgrade(m levelState) (row upgradeRow, revision int64, err error) {
	page, err := m.Space(mvcc.SpaceSystem).Read(m.Engine(), mvcc.Query{Span: storage.KeySpan([]byte(upgradeKey)), Limit: 1, NoCount: true})
	if err != nil || len(page.KVs) == 0 {
		return row, 0, err
	}
	if err := json.Unmarshal(page.KVs[0].Value, &row); err != nil {
		return row, 0, fmt.Errorf("core: decode key %s in the system space: %w", upgradeKey, err)
	}
	return row, page.KVs[0].ModRevision, nil
}

// readLevels is like readUpgrade, and also returns the highest level that all members support.
//
// A member writes the row before it publishes its level, so these are read in the opposite order. Both
// could otherwise be applied in between, and the missing row would mean that no downgrade is possible.
func readLevels(m levelState) (lowest uint32, row upgradeRow, revision int64, err error) {
	lowest = m.LowestLevel()
	row, revision, err = readUpgrade(m)
	return lowest, row, revision, err
}

// writeUpgrade returns a transaction that writes the row if it has not changed since revision.
func writeUpgrade(row upgradeRow, revision int64) (*state.Txn, error) {
	value, err := json.Marshal(row)
	if err != nil {
		return nil, err
	}
	key := []byte(upgradeKey)
	return &state.Txn{
		Space:   mvcc.SpaceSystem,
		Compare: []state.Compare{{Target: state.CompareMod, Result: state.CompareEqual, Span: storage.KeySpan(key), Number: revision}},
		Success: []state.Op{{Put: &state.Put{Space: mvcc.SpaceSystem, Key: key, Value: value}}},
	}, nil
}

// mixed reports whether a member has published a lower feature level than this build's.
func (l *Levels) mixed(m levelState) bool {
	for _, member := range m.Members() {
		if known := m.MemberLevel(member.ID); known != 0 && known < l.highest {
			return true
		}
	}
	return false
}

// prepare is called before this member publishes its feature level. If the level is new and some
// members run an earlier version, prepare writes the upgrade row, because a leader running an
// earlier version cannot write the row. Writing the row restarts the downgrade window.
func (l *Levels) prepare(ctx context.Context) error {
	if err := l.linearize(ctx); err != nil { // this member's last publish may not have been applied locally yet
		return err
	}
	g := l.acquire()
	needed := g.machine.FeatureLevel() < l.highest && l.mixed(g.machine)
	_, revision, err := readUpgrade(g.machine)
	g.release()
	if err != nil || !needed {
		return err
	}
	txn, err := writeUpgrade(upgradeRow{Level: l.highest}, revision)
	if err != nil {
		return err
	}
	_, err = l.propose(ctx, l.system, txn)
	return err
}

// tick runs on the leader and raises the feature level to the highest level that all members
// support. The level is raised immediately if no member has ever run an earlier version. Otherwise,
// the level is raised when the configured delay has elapsed since the last member was upgraded.
func (l *Levels) tick(now time.Time) {
	g := l.acquire()
	defer g.release()
	if g.machine.FeatureLevel() < l.highest && !now.Before(l.nextAt) {
		l.advance(g.machine, now)
	}
}

// advance proposes the next step toward this build's feature level, if a step is due.
func (l *Levels) advance(m levelState, now time.Time) {
	lowest, row, revision, err := readLevels(m)
	if err != nil {
		l.log.Error("failed to read the upgrade state", "error", err)
		l.nextAt = now.Add(l.timeout)
		return
	}

	// A member that has skipped this version writes the row for its own, higher level.
	known := row.Level >= l.highest
	next := upgradeRow{Level: l.highest}
	switch {
	case lowest < l.highest:
		if !l.mixed(m) || known && row.Since == 0 {
			return // some members have not published a level yet, or the row is up to date
		}
	case !known || row.Since != 0 && !now.Before(time.UnixMilli(row.Since).Add(l.delay)):
		l.nextAt = now.Add(l.timeout)
		l.proposeInternal(&state.RaiseLevel{Level: l.highest}, l.logFailure("raising the feature level"))
		return
	case row.Since != 0 && row.Since <= now.UnixMilli():
		return
	default: // all members now support the level, or a leader with a fast clock stored a future time
		next.Since = now.UnixMilli()
		l.log.Info("all members run this version; the feature level will be raised automatically, or run `holdfast upgrade finish` to raise it now", "feature-level", l.highest, "at", now.Add(l.delay).UTC().Format(time.RFC3339))
	}
	l.nextAt = now.Add(l.timeout)
	txn, err := writeUpgrade(next, revision)
	if err != nil {
		l.log.Error("failed to write the upgrade state", "error", err)
		return
	}
	l.proposeInternal(txn, l.logFailure("the upgrade state"))
}

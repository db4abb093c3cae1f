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

// defaultLevelDelay is how long the feature level stays the same after an upgrade, so that members can go back to the earlier version.
const defaultLevelDelay = 24 * time.Hour

// upgradeKey is a key in SpaceSystem. It exists if the cluster has, or had, members of an earlier version. It is an ordinary row, so
// that those members store it too, and that it survives a change of the leader and a restart of all members.
const upgradeKey = "upgrade"

// upgradeRow is its value. If there is no row for a level, every version that the cluster has ever run knows the level: there is no
// earlier version to go back to.
type upgradeRow struct {
	Level uint32 `json:"level"`           // the level that the newer members know
	Since int64  `json:"since,omitempty"` // when the leader first saw that all members know it, in milliseconds of Unix time; 0: not yet
}

// Upgrade describes the planned change to a higher feature level. The zero value means that none is planned.
type Upgrade struct {
	Level   uint32         // the new level
	Until   time.Time      // when the level will be raised; zero while a member does not know the new one
	Waiting []state.Member // members that do not know the new level, or have not published that they do
}

// Levels raises the cluster's feature level once every member knows a higher one.
type Levels struct {
	*base
	highest uint32        // that this member publishes
	delay   time.Duration // how long after an upgrade the earlier version can be installed again
	nextAt  time.Time     // only for tick: the next check
}

// Errors of FinishUpgrade.
var (
	errNoUpgrade    = fault.New(fault.Conflict, "there is no upgrade to finish")
	errUpgradeEarly = fault.New(fault.Conflict, "some members run an earlier version")
)

// FinishUpgrade raises the feature level now, if every member knows a higher one, and returns it. Afterwards no member can go back to a
// version that does not know this level.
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
		return 0, errNoUpgrade.WithHint("the cluster is at feature level %d, the highest that this version knows", level)
	case len(u.Waiting) > 0:
		return 0, errUpgradeEarly.WithHint("member %s has not said that it knows feature level %d: start this version there, or remove the member",
			strings.TrimSpace(fmt.Sprintf("%016x %s", u.Waiting[0].ID, u.Waiting[0].Name)), u.Level)
	}
	if err := l.commitAudit(who, policy.FinishUpgrade.String(), fmt.Sprintf("level %d", u.Level)); err != nil {
		return 0, err
	}
	res, err := call[*state.PublishResult](l.base, ctx, l.system, &state.RaiseLevel{Level: u.Level})
	if errors.Is(err, state.ErrLevelLocked) { // the level was raised already, or a member has just gone back to an earlier version
		return 0, errNoUpgrade.WithHint("look at `holdfast status` and try again")
	}
	if err != nil {
		return 0, err
	}
	return res.Level, nil
}

// planned returns the planned change of the feature level. The caller must have acquired m.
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
	if err == nil && len(u.Waiting) == 0 && row.Level == u.Level && row.Since != 0 {
		u.Until = time.UnixMilli(row.Since).Add(l.delay)
	}
	return u, err
}

// readUpgrade returns the row and its revision; 0: there is no row.
func readUpgrade(m *state.Machine) (row upgradeRow, revision int64, err error) {
	page, err := m.Space(mvcc.SpaceSystem).Read(m.Engine(), mvcc.Query{Span: storage.KeySpan([]byte(upgradeKey)), Limit: 1, NoCount: true})
	if err != nil || len(page.KVs) == 0 {
		return row, 0, err
	}
	if err := json.Unmarshal(page.KVs[0].Value, &row); err != nil {
		return row, 0, fmt.Errorf("core: the row %s of the system space: %w", upgradeKey, err)
	}
	return row, page.KVs[0].ModRevision, nil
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
func (l *Levels) mixed(m *state.Machine) bool {
	for _, member := range m.Members() {
		if known := m.MemberLevel(member.ID); known != 0 && known < l.highest {
			return true
		}
	}
	return false
}

// prepare is called before this member publishes its feature level. If the level is new to a cluster with members of an earlier
// version, it writes the upgrade row, because the leader may run that version and cannot do so. The time to go back starts again.
func (l *Levels) prepare(ctx context.Context) error {
	if err := l.linearize(ctx); err != nil { // what this member published last may not have been applied here yet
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

// tick runs on the leader. It raises the feature level to the highest that every member knows: at once if the cluster has never had
// members of an earlier version, and otherwise after delay, counted from the upgrade of the last member.
func (l *Levels) tick(now time.Time) {
	g := l.acquire()
	defer g.release()
	m := g.machine
	if m.FeatureLevel() >= l.highest || now.Before(l.nextAt) {
		return
	}
	row, revision, err := readUpgrade(m)
	if err != nil {
		l.log.Error("the state of the upgrade cannot be read", "error", err)
		l.nextAt = now.Add(l.timeout)
		return
	}
	known := row.Level == l.highest
	next := upgradeRow{Level: l.highest}
	switch lowest := m.LowestLevel(); {
	case lowest < l.highest:
		if !l.mixed(m) || known && row.Since == 0 {
			return // some members have not published a level yet, or the row is up to date
		}
	case !known || row.Since != 0 && !now.Before(time.UnixMilli(row.Since).Add(l.delay)):
		l.nextAt = now.Add(l.timeout)
		l.proposeInternal(&state.RaiseLevel{Level: l.highest}, l.logFailure("the feature level"))
		return
	case row.Since != 0 && row.Since <= now.UnixMilli():
		return
	default: // all members know the level now; or the row has a time in the future, from a leader whose clock was ahead
		next.Since = now.UnixMilli()
		l.log.Info("every member runs this version: the feature level is raised later, or with `holdfast upgrade finish`", "feature-level", l.highest, "at", now.Add(l.delay).UTC().Format(time.RFC3339))
	}
	l.nextAt = now.Add(l.timeout)
	txn, err := writeUpgrade(next, revision)
	if err != nil {
		l.log.Error("the state of the upgrade cannot be written", "error", err)
		return
	}
	l.proposeInternal(txn, l.logFailure("the state of the upgrade"))
}

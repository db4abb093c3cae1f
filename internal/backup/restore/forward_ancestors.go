package restore

import (
	"encoding/json"
	"errors"
	"maps"
	"slices"

	"holdfast.dev/holdfast/internal/pki/carryover"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// No log leads to the first full backup of another history. If that backup lacks a user, the user
// was either deleted there, or was created after the histories diverged. The restore therefore looks
// for a known state from which the backup descends, and compares the backup with that state. The
// differences that no such state explains are reported as uncertain.

// ancestorsRow lists the states from which a cluster and its predecessors were created. Earlier
// releases ignore the row, because it has the prefix of the failover history.
const ancestorsRow = "succession/ancestors"

// maxAncestors limits the size of ancestorsRow.
const maxAncestors = 32

// version orders the control states of one history.
type version struct {
	Cluster uint64 `json:"cluster,string"`
	Time    int64  `json:"time"`
	Users   uint64 `json:"users"`
	Access  uint64 `json:"access"`
	Rows    int64  `json:"rows"` // the highest revision of a tracked row
}

// includes reports whether v is a version of the same cluster with all users and ACLs of earlier.
// The time rules out a cluster that was rolled back and has made different changes since.
func (v version) includes(earlier version) bool {
	same := v.Users == earlier.Users && v.Access == earlier.Access
	return v.Cluster == earlier.Cluster && (same || v.Users >= earlier.Users && v.Access >= earlier.Access && v.Time >= earlier.Time)
}

// control is the part of a state whose changes and deletions are found by comparison.
type control struct {
	version
	rows   map[string]mvcc.KV // of the tracked kinds
	users  *state.AuthView
	access *access.View
}

func readControl(m *state.Machine) (*control, error) {
	c := &control{rows: map[string]mvcc.KV{}, users: m.Auth(), access: m.Access()}
	c.version = version{Cluster: m.ClusterID(), Time: m.Time(), Users: c.users.Revision(), Access: c.access.Revision()}
	for _, kind := range rowKinds {
		if !kind.tracked {
			continue
		}
		if err := caspace.ScanState(m, caspace.Prefix(kind.prefix), func(kv *mvcc.KV) error {
			c.rows[string(kv.Key)] = mvcc.KV{Value: cloneNonNil(kv.Value), ModRevision: kv.ModRevision}
			c.Rows = max(c.Rows, kv.ModRevision)
			return nil
		}); err != nil {
			return nil, err
		}
	}
	return c, nil
}

// row returns the value of a tracked row, or nil. c may be nil.
func (c *control) row(key string) []byte {
	if c == nil {
		return nil
	}
	return c.rows[key].Value
}

// changesUntil returns the changes that lead from c to after. They include the unchanged rows.
func (c *control) changesUntil(after *control) changes {
	found := changes{certain: true, users: accessRemoved(c.users, after.users), access: accessStep{before: c.access, after: after.access}}
	for _, key := range slices.Sorted(maps.Keys(after.rows)) {
		found.rows = append(found.rows, carryover.Change{Key: key, Before: c.row(key), After: after.row(key)})
	}
	found.rows = append(found.rows, c.rowsMissingFrom(after)...)
	return found
}

func (c *control) rowsMissingFrom(after *control) (deleted []carryover.Change) {
	for key, kv := range c.rows {
		if after.row(key) == nil {
			deleted = append(deleted, carryover.Change{Key: key, Before: kv.Value})
		}
	}
	return deleted
}

func readAncestors(m *state.Machine) (ancestors []version, err error) {
	row, err := caspace.ValuesOf(m)([]byte(ancestorsRow))
	if err != nil || carryover.Decode(row, &ancestors) != nil { // without the row, a restore only knows less
		return nil, err
	}
	return ancestors, nil
}

// RecordAncestor returns the request by which a new cluster records that it was created from m, a
// state of the given cluster. Nothing must have been carried over into m yet.
func RecordAncestor(m *state.Machine, cluster uint64) (*state.Put, error) {
	c, err1 := readControl(m)
	ancestors, err2 := readAncestors(m)
	if err := errors.Join(err1, err2); err != nil {
		return nil, err
	}
	c.Cluster = cluster
	ancestors = append(ancestors, c.version)
	value, err := json.Marshal(ancestors[max(0, len(ancestors)-maxAncestors):])
	return &state.Put{Space: mvcc.SpaceCA, Key: []byte(ancestorsRow), Value: value}, err
}

// checkpoint is the restored state, or the last known state of a history that was read.
type checkpoint struct {
	*control
	position   state.Position // in the same history, and not before the state
	steps      int            // the length of Carryover.found at that state
	rolledBack bool           // its cluster has continued without this state
	complete   bool           // the history continues the checkpoint before it, so no change is unknown
}

// inherit makes m the baseline of the current history. It first records the changes that m has made
// to the newest checkpoint from which it descends.
func (l *Carryover) inherit(m *state.Machine) (err error) {
	if l.known, err = readControl(m); err != nil {
		return err
	}
	if len(l.checkpoints) == 0 || m.Time() < l.checkpoints[0].Time {
		return nil // the restored cluster has continued without the changes of m
	}
	ancestors, err := readAncestors(m)
	if err != nil {
		return err
	}
	for i := range slices.Backward(l.checkpoints) {
		c := &l.checkpoints[i]
		inherited, descends := c.Rows, false // m has had the rows up to this revision
		if c.Cluster == m.ClusterID() {
			if descends, err = m.Contains(c.position); err != nil {
				return err
			}
			c.rolledBack = c.rolledBack || !descends && c.position.Digest != 0
		} else if at := slices.IndexFunc(ancestors, func(v version) bool { return v.includes(c.version) }); at >= 0 && !c.rolledBack {
			inherited, descends = ancestors[at].Rows, true
		}
		if !descends {
			continue
		}
		before := *c.control
		before.rows = maps.Clone(c.rows)
		for key, kv := range c.rows {
			if kv.ModRevision <= inherited {
				continue
			}
			delete(before.rows, key) // m has never had this version, so its own version is no change
			if own, ok := l.known.rows[key]; ok {
				before.rows[key] = own
			}
		}
		// The changes that the ancestor has made since the checkpoint may be newer, so they come later.
		l.found = slices.Insert(l.found, c.steps, before.changesUntil(l.known))
		for later := i + 1; later < len(l.checkpoints); later++ {
			l.checkpoints[later].steps++
		}
		l.complete = i == len(l.checkpoints)-1
		break
	}
	return nil
}

// reportUncertain reports the access that the restored state still grants, although another history
// lacks it and may have removed it.
func (l *Carryover) reportUncertain(c *carry) error {
	if c.SkipRevocations || len(l.checkpoints) == 0 {
		return nil
	}
	c.Certain, c.OnlyReport = false, true
	defer func() { c.OnlyReport = false }()
	restored := l.checkpoints[0]
	for _, last := range l.checkpoints[1:] {
		for _, row := range restored.rowsMissingFrom(last.control) {
			c.Note(row, kindOf(row.Key).merge(c, row))
		}
		if last.complete {
			continue
		}
		if err := c.removeAccess(accessRemoved(restored.users, last.users)); err != nil {
			return err
		}
		c.planAccess(accessStep{before: restored.access, after: last.access})
	}
	return nil
}

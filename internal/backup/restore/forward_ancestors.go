package restore

import (
	"bytes"
	"encoding/json"
	"errors"
	"slices"

	"holdfast.dev/holdfast/internal/pki/carryover"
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
var ancestorsRow = caspace.SuccessionRow + "/ancestors"

// maxAncestors limits the size of ancestorsRow.
const maxAncestors = 32

// ancestor identifies states by their contents, because a cluster that is rolled back uses the same
// revisions for different changes.
type ancestor struct {
	From digests `json:"from"` // the state from which the next cluster was created
	Last digests `json:"last"` // the last state of the same cluster whose changes were carried over
}

func readAncestors(m *state.Machine) (ancestors []ancestor, err error) {
	row, err := caspace.ValuesOf(m)([]byte(ancestorsRow))
	if err != nil || carryover.Decode(row, &ancestors) != nil { // without the row, a restore only knows less
		return nil, err
	}
	return ancestors, nil
}

// RecordAncestor returns the request by which a new cluster records that it was created from m.
// Nothing must have been carried over into m yet. later is nil in a failover.
func RecordAncestor(m *state.Machine, later *Carryover) (*state.Put, error) {
	from, err1 := readControl(m)
	ancestors, err2 := readAncestors(m)
	if err := errors.Join(err1, err2); err != nil {
		return nil, err
	}
	d := from.digests()
	a := ancestor{From: d, Last: d}
	if later != nil && len(later.checkpoints) > 0 {
		a.Last = later.lastOf(from.cluster).digests
	}
	ancestors = append(ancestors, a)
	value, err := json.Marshal(ancestors[max(0, len(ancestors)-maxAncestors):])
	return &state.Put{Space: mvcc.SpaceCA, Key: []byte(ancestorsRow), Value: value}, err
}

// checkpoint is the restored state, or the last known state of a history that was read.
type checkpoint struct {
	*control
	digests     digests
	position    state.Position // of the last file that was read from that history
	unexplained parts          // the history may have changed these before its first backup
}

// parts selects parts of a control state.
type parts struct{ users, access, rows bool }

// lastOf returns the last checkpoint of a cluster, or nil.
func (l *Carryover) lastOf(cluster uint64) *checkpoint {
	for i, c := range slices.Backward(l.checkpoints) {
		if c.cluster == cluster {
			return &l.checkpoints[i]
		}
	}
	return nil
}

// inherit makes m the baseline of the current history. It first records how m differs from the
// checkpoints from which it descends.
func (l *Carryover) inherit(m *state.Machine) (err error) {
	if l.known, err = readControl(m); err != nil {
		return err
	}
	l.unexplained, l.concurrent = parts{true, true, true}, l.known.time < l.inUseUntil
	if len(l.checkpoints) == 0 || l.known.time < l.checkpoints[0].time {
		return nil // the restored cluster has continued without the changes of m
	}
	if last := l.lastOf(l.known.cluster); last != nil {
		if continues, err := m.Contains(last.position); continues || err != nil {
			l.keep(last.changesUntil(l.known))
			l.unexplained = last.unexplained
			return err
		}
	}
	ancestors, err := readAncestors(m)
	if err != nil {
		return err
	}
	before := *l.known
	if c := l.origin(ancestors, func(d digests) string { return d.Users }); c != nil {
		before.users, l.unexplained.users = c.users, false
	}
	if c := l.origin(ancestors, func(d digests) string { return d.Access }); c != nil {
		before.access, l.unexplained.access = c.access, false
	}
	if c := l.origin(ancestors, func(d digests) string { return d.Rows }); c != nil {
		before.rows, l.unexplained.rows = c.rows, false
	}
	found := before.changesUntil(l.known)
	parent := l.origin(ancestors[max(0, len(ancestors)-1):], func(d digests) string { return d.Access })
	previous := l.checkpoints[len(l.checkpoints)-1]
	found.access.indirect = l.concurrent || parent == nil || parent.access != before.access || parent.cluster != previous.cluster
	found.rows = slices.DeleteFunc(found.rows, func(r carryover.Change) bool { return kindOf(r.Key).local })
	l.keep(found)
	return nil
}

// origin returns the newest checkpoint whose part an ancestor had, or nil. It skips a checkpoint
// whose cluster has changed that part since, because those changes may be the newer ones.
func (l *Carryover) origin(ancestors []ancestor, part func(digests) string) *checkpoint {
	for i, c := range slices.Backward(l.checkpoints) {
		from, last := part(c.digests), part(l.lastOf(c.cluster).digests)
		if slices.ContainsFunc(ancestors, func(a ancestor) bool { return part(a.From) == from && part(a.Last) == last }) {
			return &l.checkpoints[i]
		}
	}
	return nil
}

// reportUncertain reports the changes that other histories may have made to the restored state.
func (l *Carryover) reportUncertain(c *carry) error {
	for _, last := range l.checkpoints {
		if last.unexplained == (parts{}) {
			continue
		}
		found := l.checkpoints[0].changesUntil(last.control)
		c.batch, c.Certain, c.nextCode = found.rows, true, false
		if err := c.ReportUncertain(func() error {
			for _, r := range found.rows {
				if kind := kindOf(r.Key); last.unexplained.rows && !kind.local && r.Changed() && !bytes.Equal(r.After, c.Value(r.Key)) {
					c.Note(r, kind.merge(c, r))
				}
			}
			if last.unexplained.access {
				c.planAccess(found.access)
			}
			if last.unexplained.users {
				return c.removeAccess(found)
			}
			return nil
		}); err != nil {
			return err
		}
	}
	return nil
}

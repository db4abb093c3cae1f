package restore

import (
	"bytes"
	"encoding/json"
	"errors"
	"slices"

	"holdfast.dev/holdfast/internal/pki/carryover"
	"holdfast.dev/holdfast/internal/store/caspace"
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
	// Start is the first state of the next cluster, and Read has the sums of the last states of all
	// histories whose changes it includes. Earlier releases omit both.
	Start digests  `json:"start,omitzero"`
	Read  []string `json:"read,omitempty"`
}

func (a ancestor) sums() []string { return append(slices.Clone(a.Read), a.Last.sum()) }

func readAncestors(m *state.Machine) (ancestors []ancestor, err error) {
	row, err := caspace.ValuesOf(m)([]byte(ancestorsRow))
	if err != nil || carryover.Decode(row, &ancestors) != nil { // without the row, a restore only knows less
		return nil, err
	}
	return ancestors, nil
}

// Descent is what a new cluster knows about the states from which it was created.
type Descent struct{ ancestors []ancestor }

// DescentFrom returns the descent of a cluster that is created from m. Nothing must have been carried
// over into m yet. later is nil in a failover.
func DescentFrom(m *state.Machine, later *Carryover) (*Descent, error) {
	from, err1 := readControl(m)
	ancestors, err2 := readAncestors(m)
	if err := errors.Join(err1, err2); err != nil {
		return nil, err
	}
	a := ancestor{From: from.digests(), Last: from.digests()}
	if later != nil {
		_, list := explain(later.histories)
		a.Last = list.lastOf(from.cluster).digests
		for _, c := range list[1:] {
			a.Read = append(a.Read, c.digests.sum())
		}
	}
	ancestors = append(ancestors, a)
	return &Descent{ancestors[max(0, len(ancestors)-maxAncestors):]}, nil
}

// Record returns the request that stores d in m, the first state of the new cluster.
func (d *Descent) Record(m *state.Machine) (*state.Put, error) {
	start, err := readControl(m)
	if err != nil {
		return nil, err
	}
	d.ancestors[len(d.ancestors)-1].Start = start.digests()
	value, err := json.Marshal(d.ancestors)
	return caspace.Put([]byte(ancestorsRow), value), err
}

// checkpoint is the restored state, or the last known state of a history that was read.
type checkpoint struct {
	*control
	digests     digests
	unexplained parts // the history may have changed these before its first backup
}

// checkpoints has the restored state first.
type checkpoints []checkpoint

// parts selects parts of a control state.
type parts struct{ users, access, rows bool }

// explain returns the changes that apply to the restored state, in order, and where each history
// ends. It reads nothing.
func explain(histories []history) (steps []changes, list checkpoints) {
	list = checkpoints{{control: histories[0].first, digests: histories[0].first.digests()}}
	included := map[string]bool{} // the sums of the states whose changes the restore includes
	for _, a := range histories[0].ancestors {
		for _, sum := range a.sums() {
			included[sum] = true
		}
	}
	for i, h := range histories {
		var unexplained parts
		if steps = append(steps, h.early...); h.first == nil {
			continue
		}
		if i > 0 {
			var inherited changes
			inherited, unexplained = list.inherit(h)
			inherited.Concurrent = !h.late
			steps, unexplained = append(steps, inherited), h.changedSinceStart(unexplained, included)
		}
		steps, list = append(steps, h.steps...), append(list, checkpoint{h.known, h.known.digests(), unexplained})
		included[h.known.digests().sum()] = true
	}
	return steps, list
}

// changedSinceStart removes the parts from unexplained that the history has not changed since a
// restore created it, provided that all changes which that restore carried over are included. The
// history then differs only because it was restored to another time.
func (h *history) changedSinceStart(unexplained parts, included map[string]bool) parts {
	if len(h.ancestors) == 0 {
		return unexplained
	}
	a, now := h.ancestors[len(h.ancestors)-1], h.first.digests()
	if slices.ContainsFunc(a.sums(), func(sum string) bool { return !included[sum] }) {
		return unexplained
	}
	return parts{unexplained.users && a.Start.Users != now.Users, unexplained.access && a.Start.Access != now.Access, unexplained.rows && a.Start.Rows != now.Rows}
}

// lastOf returns the last checkpoint of a cluster, or nil.
func (list checkpoints) lastOf(cluster uint64) *checkpoint {
	for i, c := range slices.Backward(list) {
		if c.cluster == cluster {
			return &list[i]
		}
	}
	return nil
}

// inherit returns how the first state of h differs from the checkpoints from which it descends.
func (list checkpoints) inherit(h history) (found changes, unexplained parts) {
	unexplained = parts{true, true, true}
	if h.first.time < list[0].time {
		return found, unexplained // the restored cluster has continued without the changes of h
	}
	if last := list.lastOf(h.first.cluster); h.continues {
		return last.changesUntil(h.first), last.unexplained
	}
	before := *h.first
	if c := list.origin(h.ancestors, func(d digests) string { return d.Users }); c != nil {
		before.users, unexplained.users = c.users, false
	}
	if c := list.origin(h.ancestors, func(d digests) string { return d.Access }); c != nil {
		before.access, unexplained.access = c.access, false
	}
	if c := list.origin(h.ancestors, func(d digests) string { return d.Rows }); c != nil {
		before.rows, unexplained.rows = c.rows, false
	}
	found = before.changesUntil(h.first)
	parent := list.origin(h.ancestors[max(0, len(h.ancestors)-1):], func(d digests) string { return d.Access })
	found.access.indirect = !h.late || parent == nil || parent.access != before.access || parent.cluster != list[len(list)-1].cluster
	found.Rows = slices.DeleteFunc(found.Rows, func(r carryover.Change) bool { return kindOf(r.Key).local })
	return found, unexplained
}

// origin returns the newest checkpoint whose part an ancestor had, or nil. It skips a checkpoint
// whose cluster has changed that part since, because those changes may be the newer ones.
func (list checkpoints) origin(ancestors []ancestor, part func(digests) string) *checkpoint {
	for i, c := range slices.Backward(list) {
		from, last := part(c.digests), part(list.lastOf(c.cluster).digests)
		if slices.ContainsFunc(ancestors, func(a ancestor) bool { return part(a.From) == from && part(a.Last) == last }) {
			return &list[i]
		}
	}
	return nil
}

// reportUncertain reports the changes that other histories may have made to the restored state.
func (c *carry) reportUncertain(list checkpoints) error {
	for _, last := range list {
		if last.unexplained == (parts{}) {
			continue
		}
		found := list[0].changesUntil(last.control)
		if err := c.ReportUncertain(func() error {
			for _, r := range found.Rows {
				if last.unexplained.rows && !kindOf(r.Key).local && r.Changed() && !bytes.Equal(r.After, c.Value(r.Key)) {
					c.merge(r, found.Step)
				}
			}
			if last.unexplained.access {
				c.planAccess(found)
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

package restore

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/base/faultinject"
	"holdfast.dev/holdfast/internal/pki/carryover"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/state"
)

// Carried reports how a restore handled the changes made after the restore point.
type Carried struct {
	Kept    []carryover.Tally  `json:"carriedOver"`
	Skipped []carryover.Tally  `json:"skipped"` // revocations skipped at the admin's request
	Undone  []carryover.Undone `json:"undone"`
	// Uncertain lists the restored access that another history lacks, and may have removed.
	Uncertain []carryover.Tally `json:"uncertain"`
	// AgentTLS is true if the Consul agents had migrated to TLS. Backups lack their keys.
	AgentTLS bool `json:"agentTLSMigrated,omitempty"`
	// AgentTLSRequired is true if they rejected plaintext at the restore point or in the last backup.
	AgentTLSRequired bool `json:"agentTLSRequired,omitempty"`

	Schedule []byte   `json:"-"` // newest backup schedule row, if it changed after the restore point
	Standbys []string `json:"-"` // standbys that followed the cluster after the restore point
	// Refusal is carryover.ErrRetiredCA if the state trusts a retired CA. Only a drill may use that state.
	Refusal error `json:"-"`
}

// carry merges later changes into a restored state.
type carry struct {
	*carryover.Merger
	m        *state.Machine
	who      policy.Principal
	reverted map[objectID]access.Object // the later versions of subjects that only gained permissions
	report   Carried

	// isNew has an entry for each policy, role and binding rule that was added or created later. The
	// entry is true if the backups show the creation, and every later state contains the object.
	isNew map[objectID]bool
}

// CarryOver writes the forward-only state into m, which is the restored state before it becomes a
// new cluster. who is the cluster's system principal. If skipRevocations is true, only keys and
// records are carried over.
func (l *Carryover) CarryOver(m *state.Machine, who policy.Principal, skipRevocations bool) (*Carried, error) {
	keys, err := l.loaded.Keys()
	if err != nil {
		return nil, err
	}
	c := &carry{m: m, who: who, reverted: map[objectID]access.Object{}, isNew: map[objectID]bool{}}
	if c.Merger, err = carryover.New(m, keys); err != nil {
		return nil, err
	}
	c.SkipRevocations = skipRevocations
	steps, ends := explain(l.histories)
	if l.histories = nil; faultinject.RollBackKeys.Planted() {
		steps, ends = nil, nil
	}
	c.CarryIssuers(l.loaded.rowsInUse(steps))
	if len(ends) > 0 {
		c.report.Refusal = c.CarryRotations(ends[0].cas, l.loaded.laterCAs(steps, ends))
	}

	restored := m.Access()
	var agents []agentRow
	for _, found := range steps {
		agents = append(agents, found.agents...)
		for _, row := range found.Rows {
			c.merge(row, found.Step)
		}
		if err := c.removeAccess(found); err != nil {
			return nil, err
		}
		if err := c.carryAccess(found); err != nil {
			return nil, err
		}
	}
	if err := c.carryAgents(agents); err != nil {
		return nil, err
	}
	if err := c.reportUncertain(ends); err != nil {
		return nil, err
	}
	c.reportAdded()
	c.reportLostManagement(restored)
	requests, err := c.Finish()
	if err != nil {
		return nil, err
	}
	if err := Commit(m, who, requests...); err != nil {
		return nil, err
	}
	if keys != nil {
		l.loaded.Secrets.Cluster = keys.Keys() // the active cluster secret may have changed
	}
	report := c.report
	report.Kept, report.Skipped, report.Uncertain, report.Undone = c.Report()
	return &report, nil
}

// rowsInUse returns the rows of the last known state that clients may have used, or nil. The last
// cluster that was read can be an old test cluster, whose issuers no client knows.
func (l *Loaded) rowsInUse(steps []changes) []carryover.Change {
	for _, found := range slices.Backward(steps) {
		if found.Certain && !l.outlived(found.base.cluster) {
			return found.Rows
		}
	}
	return nil
}

func (c *carry) merge(row carryover.Change, in carryover.Step) {
	row.Step = in
	c.Note(row, kindOf(row.Key).merge(c, row))
}

// entryBytes limits the size of the entries that Commit applies.
const entryBytes = 1 << 20

// Commit applies requests to a restored state before it becomes a new cluster. The entries do not
// appear in the new cluster's log. Commit returns an error if any request is rejected.
func Commit[R state.Request](m *state.Machine, who policy.Principal, requests ...R) error {
	for len(requests) > 0 {
		var calls []state.Call
		for size := 0; len(requests) > 0 && size < entryBytes; requests = requests[1:] {
			size += state.Size(requests[0])
			calls = append(calls, state.Call{Who: who, Request: requests[0]})
		}
		index := m.Applied() + 1
		data, err := state.EncodeBatch(state.Proposal{Member: math.MaxUint64, Boot: 1, Seq: index}, calls)
		if err != nil {
			return err
		}
		out, err := m.Apply([]state.Entry{{Index: index, Term: 1, Data: data}})
		if err != nil {
			return err
		}
		if len(out.Batches) == 0 {
			return errors.New("the restored state machine did not apply an entry")
		}
		for _, result := range out.Batches[0].Results {
			if result.Err != nil {
				return result.Err
			}
		}
	}
	return nil
}

func (c *carry) schedule(r carryover.Change) error {
	if r.After != nil && r.Changed() {
		c.report.Schedule = r.After
	}
	return nil
}

func (c *carry) standby(r carryover.Change) error {
	if name := strings.TrimPrefix(r.Key, caspace.StandbyRows); r.After != nil && !slices.Contains(c.report.Standbys, name) {
		c.report.Standbys = append(c.report.Standbys, name)
	}
	return nil
}

func (c *carry) unknownRow(r carryover.Change) error {
	kind, _, _ := strings.Cut(r.Key, "/")
	c.ReportUndone("unknown-row", kind, fmt.Sprintf("this release does not recognize rows of kind %q written after the restore point, and did not carry them over; restore with the release that wrote the backups", kind))
	return nil
}

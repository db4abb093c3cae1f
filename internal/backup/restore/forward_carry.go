package restore

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/base/faultinject"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// Carried reports how a restore handled the changes made after the restore point.
type Carried struct {
	Kept    []Tally  `json:"carriedOver"`
	Skipped []Tally  `json:"skipped"` // revocations skipped at the admin's request
	Undone  []Undone `json:"undone"`
	// AgentTLS is true if the Consul agents had migrated to TLS. Backups lack their keys.
	AgentTLS bool `json:"agentTLSMigrated,omitempty"`
	// AgentTLSRequired is true if they rejected plaintext at the restore point or in the last backup.
	AgentTLSRequired bool `json:"agentTLSRequired,omitempty"`

	Schedule []byte   `json:"-"` // newest backup schedule row, if it changed after the restore point
	Standbys []string `json:"-"` // standbys that followed the cluster after the restore point
}

// Tally counts the changes of one kind.
type Tally struct {
	Kind  string   `json:"kind"`
	Text  string   `json:"text"`
	Count int      `json:"count"`
	Names []string `json:"names"` // the first maxNames names in sorted order
}

// Undone is a change that the restore reverted and that an admin may need to repeat.
type Undone struct {
	Kind     string   `json:"kind"`
	Name     string   `json:"name,omitempty"`
	Text     string   `json:"text"`
	Commands []string `json:"commands,omitempty"`
}

const maxNames = 100

// topic is a kind of change in the report.
type topic struct{ kind, text string }

type tallies map[topic]map[string]bool

func (t tallies) add(what topic, name string) {
	if t[what] == nil {
		t[what] = map[string]bool{}
	}
	t[what][name] = true
}

func (t tallies) list() []Tally {
	out := []Tally{}
	for what, set := range t {
		names := slices.Sorted(maps.Keys(set))
		out = append(out, Tally{what.kind, what.text, len(names), slices.Clone(names[:min(len(names), maxNames)])})
	}
	slices.SortFunc(out, func(a, b Tally) int { return strings.Compare(a.Kind, b.Kind) })
	return out
}

// carry merges later changes into a restored state.
type carry struct {
	m       *state.Machine
	who     policy.Principal
	keys    *seal.Boxes     // nil if the cluster has no secrets
	issuers map[string]bool // issuers in the restored state
	skip    bool            // skip revocations

	batch      []change // the changes that are being merged
	certain    bool     // the batch is known to have taken effect
	nextCode   bool     // the batch's recovery code was carried over
	kmsCurrent []change // versions of the row that identifies the current KMS key

	rows          map[string][]byte // pending writes; a nil value deletes the row
	kept, skipped tallies
	undone        map[[2]string]Undone
	report        Carried
	failed        error // first error from reading the restored state
}

// CarryOver writes the forward-only state into m, which is the restored state before it becomes a
// new cluster. who is the cluster's system principal. If skipRevocations is true, only keys and
// records are carried over.
func (l *Later) CarryOver(m *state.Machine, who policy.Principal, skipRevocations bool) (*Carried, error) {
	c := &carry{
		m: m, who: who, skip: skipRevocations, issuers: map[string]bool{}, rows: map[string][]byte{},
		kept: tallies{}, skipped: tallies{}, undone: map[[2]string]Undone{},
	}
	var err error
	if c.keys, err = l.loaded.Keys(); err != nil {
		return nil, err
	}
	issuers, err := authority.IssuersIn(RowsOf(m))
	if err != nil {
		return nil, err
	}
	for _, cert := range issuers {
		c.issuers[certs.KeyDigest(cert)] = true
	}
	if faultinject.RollBackKeys.Planted() {
		l.found = nil
	}
	restored := m.Access()
	var agents []agentRow
	for _, found := range l.found {
		agents = append(agents, found.agents...)
		c.batch, c.certain, c.nextCode = found.rows, found.certain, false
		for _, row := range found.rows {
			c.merge(kindOf(row.key).merge, row)
		}
		if err := c.removeAccess(found.users); err != nil {
			return nil, err
		}
		if err := c.carryAccess(found.access); err != nil {
			return nil, err
		}
	}
	if err := c.carryAgents(agents); err != nil {
		return nil, err
	}
	c.reportLostManagement(restored)
	for _, row := range c.kmsCurrent {
		c.merge((*carry).chooseKMSKey, row)
	}
	if err := c.reportNeededKMSKeys(); err != nil {
		return nil, err
	}
	if l.found = nil; c.failed != nil {
		return nil, c.failed
	}
	if err := c.writeRows(); err != nil {
		return nil, err
	}
	if c.keys != nil {
		l.loaded.Secrets.Cluster = c.keys.Keys() // the active cluster secret may have changed
	}
	undone := slices.AppendSeq([]Undone{}, maps.Values(c.undone))
	slices.SortFunc(undone, func(a, b Undone) int { return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Name, b.Name)) })
	report := c.report
	report.Kept, report.Skipped, report.Undone = c.kept.list(), c.skipped.list(), undone
	return &report, nil
}

// merge merges one row using how. A failure is added to the report instead of failing the restore.
func (c *carry) merge(how func(*carry, change) error, r change) {
	if err := how(c, r); err != nil {
		c.reportUndone("unreadable-row", r.key, fmt.Sprintf("the row %q was changed after the restore point and could not be carried over: %v", r.key, err))
	}
}

func (c *carry) writeRows() error {
	var requests []state.Request
	var revoked []*state.Put
	for _, key := range slices.Sorted(maps.Keys(c.rows)) {
		if c.rows[key] == nil {
			requests = append(requests, &state.Delete{Space: mvcc.SpaceCA, Span: storage.KeySpan([]byte(key))})
			continue
		}
		put := &state.Put{Space: mvcc.SpaceCA, Key: []byte(key), Value: c.rows[key]}
		if requests = append(requests, put); strings.HasPrefix(key, "revoked/") {
			revoked = append(revoked, put)
		}
	}
	for _, put := range authority.InvalidateCRLs(revoked) {
		requests = append(requests, put)
	}
	return Commit(c.m, c.who, requests...)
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

// RowsOf returns a function that reads SpaceCA directly from m, for use while no member is running.
func RowsOf(m *state.Machine) func(storage.Span) ([]mvcc.KV, error) {
	return func(span storage.Span) ([]mvcc.KV, error) {
		page, err := m.Space(mvcc.SpaceCA).Read(m.Engine(), mvcc.Query{Span: span, NoCount: true})
		return page.KVs, err
	}
}

// currentValue returns the value of a row including the changes merged so far, or nil if the row
// does not exist.
func (c *carry) currentValue(key string) []byte {
	if value, ok := c.rows[key]; ok {
		return value
	}
	value, err := readRow(c.m.Space(mvcc.SpaceCA), c.m.Engine(), key)
	c.failed = cmp.Or(c.failed, err)
	return value
}

// revoke counts a revocation, and reports whether to carry it over.
func (c *carry) revoke(what topic, name string) bool {
	if c.skip {
		c.skipped.add(what, name)
		return false
	}
	c.kept.add(what, name)
	return true
}

// reportUndone reports a later change that is not carried over. It replaces any earlier report with
// the same kind and name.
func (c *carry) reportUndone(kind, name, text string, commands ...string) {
	c.undone[[2]string{kind, name}] = Undone{kind, name, text, commands}
}

// fields is a JSON object whose values are preserved verbatim.
type fields map[string]json.RawMessage

// set updates fields of an existing row. A nil value removes the field.
func (c *carry) set(key string, changed fields) error {
	var row fields
	if err := json.Unmarshal(c.currentValue(key), &row); err != nil {
		return err
	}
	if row == nil {
		return errors.New("the row is not a JSON object")
	}
	for name, value := range changed {
		if row[name] = value; value == nil {
			delete(row, name)
		}
	}
	value, err := json.Marshal(row)
	if err == nil {
		c.rows[key] = value
	}
	return err
}

// versions decodes the version of a row merged so far and its later version. A missing version
// decodes as the zero value.
func versions[T any](c *carry, r change) (have, after T, err error) {
	err = errors.Join(decode(c.currentValue(r.key), &have), decode(r.after, &after))
	return have, after, err
}

func decode(value []byte, into any) error {
	if value == nil {
		return nil
	}
	return json.Unmarshal(value, into)
}

// changed reports whether the row changed within its history.
func (r change) changed() bool {
	return r.after == nil || r.before == nil || !bytes.Equal(r.before, r.after)
}

// name returns the key without its first n path segments.
func (r change) name(n int) string {
	parts := strings.SplitN(r.key, "/", n+1)
	return parts[len(parts)-1]
}

func (c *carry) schedule(r change) error {
	if r.after != nil && r.changed() {
		c.report.Schedule = r.after
	}
	return nil
}

func (c *carry) standby(r change) error {
	if r.after != nil && !slices.Contains(c.report.Standbys, r.name(1)) {
		c.report.Standbys = append(c.report.Standbys, r.name(1))
	}
	return nil
}

func (c *carry) unknownRow(r change) error {
	kind, _, _ := strings.Cut(r.key, "/")
	c.reportUndone("unknown-row", kind, fmt.Sprintf("this release does not recognize rows of kind %q written after the restore point, and did not carry them over; restore with the release that wrote the backups", kind))
	return nil
}

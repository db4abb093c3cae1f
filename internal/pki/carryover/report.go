package carryover

import (
	"cmp"
	"maps"
	"slices"
	"strings"
)

// Tally counts the changes of one kind.
type Tally struct {
	Kind  string   `json:"kind"`
	Text  string   `json:"text"`
	Count int      `json:"count"`
	Names []string `json:"names"` // the first MaxNames names in sorted order
}

// Undone is a change that the restore reverted and that an admin may need to repeat.
type Undone struct {
	Kind     string   `json:"kind"`
	Name     string   `json:"name,omitempty"`
	Text     string   `json:"text"`
	Commands []string `json:"commands,omitempty"`
}

// IsConflict reports whether u describes how the restore resolved a conflict between histories.
func (u Undone) IsConflict() bool { return u.Kind == "acl-conflict" || u.Kind == "acl-name" }

// MaxNames limits the names in a report.
const MaxNames = 100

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
		out = append(out, Tally{what.kind, what.text, len(names), slices.Clone(names[:min(len(names), MaxNames)])})
	}
	slices.SortFunc(out, func(a, b Tally) int { return strings.Compare(a.Kind, b.Kind) })
	return out
}

// Revoke counts a revocation, and reports whether to carry it over.
func (c *Merger) Revoke(kind, text, name string) bool {
	what := topic{kind, text}
	if c.SkipRevocations {
		c.skipped.add(what, name)
		return false
	}
	c.kept.add(what, name)
	return !c.trial
}

// ReportUncertain calls merge on trial. It discards the changes, and reports them as uncertain.
// Revoke returns false during the call.
func (c *Merger) ReportUncertain(merge func() error) error {
	before := *c
	c.trial, c.SkipRevocations = true, false
	c.rows, c.kept, c.undone = maps.Clone(c.rows), c.uncertain, map[[2]string]Undone{}
	err := merge()
	before.failed = c.failed
	*c = before
	return err
}

// Doubt counts a change that may have been made, and that is not carried over.
func (c *Merger) Doubt(kind, text, name string) { c.uncertain.add(topic{kind, text}, name) }

// Conflicts reports whether a change must not replace a restored value, and counts such a change as
// uncertain. sameBase tells whether the change has replaced that value in its own history. If it has
// not, and the histories are concurrent, the change could reinstate a credential.
func (c *Merger) Conflicts(in Step, sameBase bool, kind, text, name string) bool {
	if sameBase || !in.Concurrent {
		return false
	}
	c.Doubt(kind, text, name)
	return true
}

// ReportUndone reports a later change that is not carried over. It replaces any earlier report with
// the same kind and name.
func (c *Merger) ReportUndone(kind, name, text string, commands ...string) {
	c.undone[[2]string{kind, name}] = Undone{kind, name, text, commands}
}

// Keep counts a change that was carried over.
func (c *Merger) Keep(kind, text, name string) { c.kept.add(topic{kind, text}, name) }

// Retract withdraws a report of ReportUndone.
func (c *Merger) Retract(kind, name string) { delete(c.undone, [2]string{kind, name}) }

// Report returns the changes that were carried over, skipped, uncertain and reverted, in sorted order.
func (c *Merger) Report() (kept, skipped, uncertain []Tally, undone []Undone) {
	undone = slices.AppendSeq([]Undone{}, maps.Values(c.undone))
	slices.SortFunc(undone, func(a, b Undone) int { return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Name, b.Name)) })
	return c.kept.list(), c.skipped.list(), c.uncertain.list(), undone
}

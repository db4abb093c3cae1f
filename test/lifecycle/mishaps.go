package lifecycle

import (
	"slices"
	"strings"
)

// mishap is something that goes wrong before or during a step. It leaves the situation as it was,
// so that the plan can continue.
type mishap struct {
	name     string
	late     int                         // as in step
	possible func(situation, *step) bool // nil: always

	// Each of these hooks can be nil.
	before  func(*world)                        // happens before the step
	perform func(*world, command) result        // runs the command of the step
	listen  func(w *world, h *host, try func()) // comes before a host opens its ports, which try attempts
	started func(*world, []*host)               // comes right after processes were started

	twice bool // the whole step is done twice
}

var serverMishaps = []*mishap{
	{name: "repeated", perform: (*world).repeated, possible: hasCommand},
	{name: "interrupted", perform: (*world).interrupted, possible: hasCommand},
	{
		name: "on-every-host", perform: (*world).onEveryHost,
		possible: func(s situation, t *step) bool { return !t.local && s.members+s.standbys > 1 },
	},
	{name: "destination-full", perform: (*world).destinationFull, possible: hasCommand},
	{name: "port-taken", listen: (*world).portTaken, possible: func(_ situation, t *step) bool { return t.listens }},
	{name: "file-missing", before: (*world).fileMissing, possible: func(s situation, _ *step) bool { return s.schedule }},
	{name: "file-corrupt", before: (*world).fileCorrupt, possible: func(s situation, _ *step) bool { return s.schedule }},
	{
		name: "copy-put-back", before: (*world).copyPutBack,
		possible: func(s situation, _ *step) bool { return s.members == 1 && (s.schedule || s.standbys > 0) },
	},
	{name: "all-hints-followed", before: (*world).allHintsFollowed},
	{name: "host-cloned", late: 3, before: (*world).hostCloned, possible: func(s situation, _ *step) bool { return modern(s) }},
	{name: "cluster-cloned", late: 3, before: (*world).clusterCloned, possible: backsUp},
	{name: "site-rebuilt", late: 3, before: (*world).siteRebuilt, possible: backsUp},
	{name: "destination-misbehaves", late: 3, before: (*world).destinationMisbehaves, possible: backsUp},
}

func backsUp(s situation, _ *step) bool { return s.schedule && modern(s) }

func (m *mishap) fits(s situation, t *step) bool { return m.possible == nil || m.possible(s, t) }

// listed returns a mishap that fits the steps that list its name, in clusters of at least so many
// members. If it has no hook, those steps act it out themselves.
func listed(m mishap, members int) *mishap {
	m.possible = func(s situation, t *step) bool {
		return s.members >= members && slices.Contains(strings.Fields(t.mishaps), m.name)
	}
	return &m
}

// suffers reports whether the current step has a mishap.
func (w *world) suffers(name string) bool { return w.mishap.name == name }

func hasCommand(_ situation, t *step) bool { return !t.onlyStarts }

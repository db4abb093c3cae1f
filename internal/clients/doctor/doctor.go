// Package doctor checks the security configuration of etcd, Consul, a Docker engine, a Kubernetes
// control plane or Holdfast.
//
// Job: find the command lines, variables and files that decide, and report each weakness with its
// place, its reason and the line to change. Not its job: output and exit codes (cmd/holdfast), and
// a running member (`holdfast status`).
//
// Each format (unit.go, compose.go, pod.go, dockerfile.go, shell.go) turns a file into processes.
// launch.go follows a process through shells, wrappers and images to a program, and the file of
// that system judges it. The table of findings is in rules.go.
//
// Invariants: it changes and runs nothing, and contacts only the endpoints that the caller names.
// Whatever may decide and cannot be read or resolved is a finding, so a report without findings
// means that everything relevant was understood. No report contains a secret or a control character.
package doctor

import (
	"context"
	"fmt"
	"io/fs"
	"net"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode"

	"go.yaml.in/yaml/v3"

	"holdfast.dev/holdfast/internal/base/userfile"
)

// Systems lists what can be examined.
func Systems() []string { return []string{"etcd", "consul", "docker", "kubernetes", "holdfast"} }

// Severity says how bad a finding is.
type Severity string

// The severities.
const (
	High   Severity = "high"   // whoever reaches a port, or has an account on the host, gets everything
	Medium Severity = "medium" // one more condition stands between a stranger and the data, or an outage is near
	Low    Severity = "low"    // a protection that should be there is missing
)

// Finding is one weakness at one place.
type Finding struct {
	Name     string   `json:"name"`
	Severity Severity `json:"severity"`
	File     string   `json:"file"`
	Line     int      `json:"line,omitempty"`
	What     string   `json:"what"`
	Why      string   `json:"why"`
	Change   string   `json:"change"`
	Holdfast string   `json:"holdfast"`
	Accepted bool     `json:"accepted,omitempty"`
}

// Doubt is something that could not be judged. It is also among the findings, under its name.
type Doubt struct {
	Name     string `json:"name"`
	File     string `json:"file"`
	Line     int    `json:"line,omitempty"`
	Text     string `json:"text"`
	Accepted bool   `json:"accepted,omitempty"`
}

// IsDoubt reports whether the finding is about something that could not be judged.
func (f Finding) IsDoubt() bool {
	return slices.Contains([]string{notRead, notResolved, notUnderstood, nothingFound}, f.Name)
}

// Report is the result of an examination.
type Report struct {
	System     string    `json:"system"`
	LookedAt   []string  `json:"looked_at"`
	Findings   []Finding `json:"findings"`
	Unreadable []Doubt   `json:"unreadable"`
}

// Open returns the number of weaknesses that are not accepted.
func (r *Report) Open() (n int) {
	for _, f := range r.Findings {
		if !f.Accepted && !f.IsDoubt() {
			n++
		}
	}
	return n
}

// Unjudged returns the number of doubts that are not accepted.
func (r *Report) Unjudged() (n int) {
	for _, d := range r.Unreadable {
		if !d.Accepted {
			n++
		}
	}
	return n
}

// Options says where to look.
type Options struct {
	Files  []string // files and directories; empty: where the system keeps its files on a host, unless there are endpoints
	Root   string   // the directory with the host's files; empty: /
	Now    time.Time
	Accept []string // names of findings that are decided

	Endpoints Endpoints // servers to ask; without them none is contacted
}

// place is a line of a file.
type place struct {
	file string
	line int
}

// exam is one examination.
type exam struct {
	o        Options
	report   *Report
	system   system
	signs    signs
	read     func(string) ([]byte, error)
	list     func(string) ([]fs.DirEntry, error)
	stat     func(string) (fs.FileInfo, error)
	dial     func(ctx context.Context, network, address string) (net.Conn, error)
	reported map[Finding]bool
	judged   map[string]bool // certificates and keys that were examined
	own      bool            // the program is Holdfast in the place of another

	given    map[string][]string // the files of Options.Files by their base names
	contents map[string][]byte   // files that were read, and embedded ones
	parsed   map[string][]*yaml.Node
	embedded map[string]place  // files inside files, with the place of their first line
	parents  map[string]string // the file that contains each embedded file
	fruitful map[string]bool   // files of which a part had an outcome or was used
	views    map[string]*view  // the host as the commands of a file see it
	used     map[string]bool   // files that something else names: they are judged there
	waiting  [ranks][]func()
	objects  map[string][]object // ConfigMaps and Secrets by kind and name
	composed []composeFile
	loose    []string // files with settings of Consul

	outcomes  int // programs, configurations and certificates that were judged, and doubts
	steps     int
	following map[string]bool // scripts that are being followed
	watching  int             // the number of calls of watch that have not returned
	sourced   []string        // files of variables that the current container or unit has read
	suspects  []word          // unknown commands of the current container or unit
}

// Examine looks at the files and endpoints of one system.
func Examine(ctx context.Context, system string, o Options) (*Report, error) {
	return newExam(system, o).run(ctx)
}

func newExam(system string, o Options) *exam {
	return &exam{
		o: o, report: &Report{System: system, LookedAt: []string{}, Findings: []Finding{}, Unreadable: []Doubt{}},
		read: func(name string) ([]byte, error) { return userfile.ReadFile(name, userfile.MaxConfig) },
		list: os.ReadDir, stat: os.Stat, dial: new(net.Dialer).DialContext,
		reported: map[Finding]bool{}, judged: map[string]bool{}, given: map[string][]string{},
		contents: map[string][]byte{}, parsed: map[string][]*yaml.Node{}, embedded: map[string]place{},
		parents: map[string]string{}, fruitful: map[string]bool{},
		views: map[string]*view{}, used: map[string]bool{}, objects: map[string][]object{}, following: map[string]bool{},
	}
}

func (x *exam) run(ctx context.Context) (*Report, error) {
	systems := map[string]system{"etcd": etcd{}, "consul": consul{}, "docker": docker{}, "kubernetes": kubernetes{}, "holdfast": holdfast{}}
	s, ok := systems[x.report.System]
	if !ok {
		return nil, fmt.Errorf("unknown system %q: one of %s", x.report.System, strings.Join(Systems(), ", "))
	}
	x.system, x.signs = s, s.signs()
	for _, name := range x.o.Accept {
		if _, ok := ruleOf(name); !ok {
			return nil, fmt.Errorf("no finding has the name %q%s", name, similar(name))
		}
	}
	x.endpoints(ctx)
	switch before := x.outcomes; {
	case len(x.o.Files) > 0:
		x.files()
		if x.outcomes == before {
			x.doubt(nothingFound, place{file: x.o.Files[0]}, "nothing of "+x.report.System+" in it")
		}
	case len(x.o.Endpoints.URLs) == 0:
		s.host(x)
		x.finish()
		if x.outcomes == before {
			x.doubt(nothingFound, place{}, "nothing of "+x.report.System+" is at its usual places on this host: name a unit, a manifest or a configuration file")
		}
	}
	r := x.report
	seen := map[string]bool{}
	r.LookedAt = slices.DeleteFunc(r.LookedAt, func(name string) bool {
		twice := seen[name]
		seen[name] = true
		return twice
	})
	rank := map[Severity]int{High: 0, Medium: 1, Low: 2}
	slices.SortStableFunc(r.Findings, func(a, b Finding) int { return rank[a.Severity] - rank[b.Severity] })
	return r, nil
}

// system is one of the systems that can be examined.
type system interface {
	signs() signs
	// host examines what is at the system's usual places.
	host(x *exam)
	// judge examines a process that runs one of the system's programs.
	judge(x *exam, p *process)
	// variables examines a process of which only variables are known, if they are the system's.
	variables(x *exam, p *process)
	// owns reports whether a document is in one of the system's own formats, and returns the
	// function that examines it.
	owns(x *exam, name string, doc *yaml.Node) (examine func(), ok bool)
}

// signs are the texts by which a system is recognized.
type signs struct {
	program *regexp.Regexp // the base name of a program
	name    *regexp.Regexp // the name of an image, a container, a unit or a script
	setting *regexp.Regexp // a setting, which must not remain unjudged wherever it occurs
}

// add reports a finding. Fields that are empty get the text of its rule.
func (x *exam) add(name string, at place, what string, more ...func(*Finding)) {
	r, ok := ruleOf(name)
	if !ok {
		panic("no rule has the name " + name)
	}
	if x.own && slices.Contains(notInHoldfast, name) {
		return
	}
	at = x.onDisk(at)
	f := Finding{Name: name, Severity: r.severity, File: at.file, Line: at.line, What: what, Why: r.why, Change: r.change, Holdfast: r.holdfast}
	for _, m := range more {
		m(&f)
	}
	f.What, f.Change, f.Accepted = Plain(shown(f.What)), Plain(shown(f.Change)), slices.Contains(x.o.Accept, name)
	if x.reported[f] {
		return
	}
	x.reported[f] = true
	x.report.Findings = append(x.report.Findings, f)
	if f.IsDoubt() {
		x.report.Unreadable = append(x.report.Unreadable, Doubt{Name: name, File: f.File, Line: f.Line, Text: f.What, Accepted: f.Accepted})
	}
}

func severity(s Severity) func(*Finding) { return func(f *Finding) { f.Severity = s } }

func change(text string) func(*Finding) { return func(f *Finding) { f.Change = text } }

// doubt reports something that could not be judged.
func (x *exam) doubt(name string, at place, text string) {
	x.outcomes++
	x.add(name, at, text)
}

// maxSteps limits the work on commands. Scripts that call each other can need any amount.
const maxSteps = 4_000_000

// spend counts work, and reports whether the limit allows it.
func (x *exam) spend(steps int, at place) bool {
	if x.steps > maxSteps {
		x.outcomes++ // the limit has been reported
		return false
	}
	if x.steps += steps; x.steps > maxSteps {
		x.doubt(notRead, at, "too many commands: those from here on, and those of later files, were not followed; name fewer files at a time")
	}
	return x.steps <= maxSteps
}

// Plain returns text that a terminal shows as it is: on one line, of limited length, and with other characters in place of those that control
// something.
func Plain(text string) string {
	const most = 500
	var b strings.Builder
	for _, r := range text {
		switch {
		case b.Len() > most:
			b.WriteString("…")
			return b.String()
		case r == '\n' || r == '\t':
			b.WriteByte(' ')
		case !unicode.IsPrint(r):
			b.WriteRune(unicode.ReplacementChar)
		default:
			b.WriteRune(r)
		}
	}
	return b.String()
}

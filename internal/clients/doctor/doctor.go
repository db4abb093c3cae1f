// Package doctor checks the security configuration of etcd, Consul, Docker Engine, a Kubernetes
// control plane or Holdfast.
//
// The package finds the relevant command lines, environment variables and files, and reports each
// finding with its location, its risk and a suggested fix. The caller handles output and exit
// codes. Use `holdfast status` to check a running member.
//
// A parser for each format (unit.go, compose.go, pod.go, dockerfile.go, shell.go) converts a file
// to a set of processes. launch.go traces each process through shells, wrappers and images to a
// program. The checker for the program's system then evaluates the program's settings. rules.go
// contains the table of findings.
//
// The package does not modify files or run programs, and contacts only the endpoints that the
// caller specifies. Any relevant input that cannot be read or resolved produces a finding, so an
// empty report means that the audit was complete. Reports never contain secrets or control
// characters.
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

	"go.yaml.in/yaml/v4"

	"holdfast.dev/holdfast/internal/base/userfile"
)

// Systems returns the names of the supported systems.
func Systems() []string { return []string{"etcd", "consul", "docker", "kubernetes", "holdfast"} }

// Severity is the severity of a finding.
type Severity string

// Severity levels.
const (
	High   Severity = "high"   // anyone who can reach a port or log in to the host gets full access
	Medium Severity = "medium" // an attack requires one more condition, or an outage is imminent
	Low    Severity = "low"    // a recommended protection is missing
)

// Finding is a security problem at a specific location.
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

// Unevaluated describes input that could not be evaluated. The report also lists it as a Finding
// with the same name.
type Unevaluated struct {
	Name     string `json:"name"`
	File     string `json:"file"`
	Line     int    `json:"line,omitempty"`
	Text     string `json:"text"`
	Accepted bool   `json:"accepted,omitempty"`
}

// IsUnevaluated reports whether the finding is about input that could not be evaluated.
func (f Finding) IsUnevaluated() bool {
	return slices.Contains([]string{notRead, notResolved, notUnderstood, nothingFound}, f.Name)
}

// Report is the result of an audit.
type Report struct {
	System     string        `json:"system"`
	LookedAt   []string      `json:"looked_at"`
	Findings   []Finding     `json:"findings"`
	Unreadable []Unevaluated `json:"unreadable"`
}

// OpenCount returns the number of security findings that are not accepted.
func (r *Report) OpenCount() (n int) {
	for _, f := range r.Findings {
		if !f.Accepted && !f.IsUnevaluated() {
			n++
		}
	}
	return n
}

// UnevaluatedCount returns the number of unevaluated inputs that are not accepted.
func (r *Report) UnevaluatedCount() (n int) {
	for _, d := range r.Unreadable {
		if !d.Accepted {
			n++
		}
	}
	return n
}

// Options specifies what to audit.
type Options struct {
	Files  []string // files and directories; if empty and there are no endpoints, the system's default locations are used
	Root   string   // root of the host's file system; defaults to /
	Now    time.Time
	Accept []string // names of findings to accept

	Endpoints Endpoints // servers to probe; no other server is contacted
}

// location identifies a line in a file.
type location struct {
	file string
	line int
}

// audit holds the state of one audit.
type audit struct {
	o        Options
	report   *Report
	system   system
	signs    signs
	read     func(string) ([]byte, error)
	list     func(string) ([]fs.DirEntry, error)
	stat     func(string) (fs.FileInfo, error)
	dial     func(ctx context.Context, network, address string) (net.Conn, error)
	reported map[Finding]bool
	checked  map[string]bool // certificates and keys that have been checked
	isDropIn bool            // the program is Holdfast acting as a drop-in replacement

	argsByBaseName map[string][]string // Options.Files, keyed by base name
	contents       map[string][]byte   // contents of files that have been read, including embedded files
	parsed         map[string][]*yaml.Node
	embedded       map[string]location // location of the first line of each embedded file
	parents        map[string]string   // the file that contains each embedded file
	contributed    map[string]bool     // files that produced a result or were used, at least in part
	views          map[string]*view    // host file system as seen by the commands in each file
	used           map[string]bool     // files that are evaluated as part of the input that references them
	queued         [ranks][]func()
	objects        map[string][]object // ConfigMaps and Secrets by kind and name
	composed       []composeFile
	consulFiles    []string // Consul configuration files

	outcomes        int // number of programs, configurations and certificates evaluated, plus unevaluated inputs
	steps           int
	tracing         map[string]bool // scripts that are currently being traced
	traceDepth      int             // nesting depth of traceWith calls
	sourced         []string        // environment files that the current container or unit has read
	unknownCommands []word          // unknown commands in the current container or unit
}

// Examine audits the files and endpoints of one system.
func Examine(ctx context.Context, system string, o Options) (*Report, error) {
	return newAudit(system, o).run(ctx)
}

func newAudit(system string, o Options) *audit {
	return &audit{
		o: o, report: &Report{System: system, LookedAt: []string{}, Findings: []Finding{}, Unreadable: []Unevaluated{}},
		read: func(name string) ([]byte, error) { return userfile.ReadFile(name, userfile.MaxConfig) },
		list: os.ReadDir, stat: os.Stat, dial: new(net.Dialer).DialContext,
		reported: map[Finding]bool{}, checked: map[string]bool{}, argsByBaseName: map[string][]string{},
		contents: map[string][]byte{}, parsed: map[string][]*yaml.Node{}, embedded: map[string]location{},
		parents: map[string]string{}, contributed: map[string]bool{},
		views: map[string]*view{}, used: map[string]bool{}, objects: map[string][]object{}, tracing: map[string]bool{},
	}
}

func (x *audit) run(ctx context.Context) (*Report, error) {
	systems := map[string]system{"etcd": etcd{}, "consul": consul{}, "docker": docker{}, "kubernetes": kubernetes{}, "holdfast": holdfast{}}
	s, ok := systems[x.report.System]
	if !ok {
		return nil, fmt.Errorf("unknown system %q: expected one of %s", x.report.System, strings.Join(Systems(), ", "))
	}
	x.system, x.signs = s, s.signs()
	for _, name := range x.o.Accept {
		if _, ok := ruleOf(name); !ok {
			return nil, fmt.Errorf("unknown finding %q%s", name, similar(name))
		}
	}
	x.endpoints(ctx)
	switch before := x.outcomes; {
	case len(x.o.Files) > 0:
		x.files()
		if x.outcomes == before {
			x.addUnevaluated(nothingFound, location{file: x.o.Files[0]}, "found no "+x.report.System+" configuration in this input")
		}
	case len(x.o.Endpoints.URLs) == 0:
		s.host(x)
		x.finish()
		if x.outcomes == before {
			x.addUnevaluated(nothingFound, location{}, "found no "+x.report.System+" configuration in the default locations on this host; pass a unit, manifest or configuration file")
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

// system is the checker for one supported system.
type system interface {
	signs() signs
	// host checks the system's default locations.
	host(x *audit)
	// evaluate checks a process that runs one of the system's programs.
	evaluate(x *audit, p *process)
	// variables checks a process for which only environment variables are known, if they belong to
	// the system.
	variables(x *audit, p *process)
	// owns reports whether a document uses one of the system's own formats. For a recognized
	// document, owns also returns a function that checks the document.
	owns(x *audit, name string, doc *yaml.Node) (examine func(), ok bool)
}

// signs holds the patterns that identify a system.
type signs struct {
	program *regexp.Regexp // the base name of a program
	name    *regexp.Regexp // the name of an image, a container, a unit or a script
	setting *regexp.Regexp // a setting that must be evaluated or reported wherever it occurs
}

// add reports a finding. The finding's rule provides the default texts and severity.
func (x *audit) add(name string, at location, what string, more ...func(*Finding)) {
	r, ok := ruleOf(name)
	if !ok {
		panic("unknown rule " + name)
	}
	if x.isDropIn && slices.Contains(notInHoldfast, name) {
		return
	}
	at = x.onDisk(at)
	f := Finding{Name: name, Severity: r.severity, File: at.file, Line: at.line, What: what, Why: r.why, Change: r.change, Holdfast: r.holdfast}
	for _, m := range more {
		m(&f)
	}
	f.What, f.Change, f.Accepted = Plain(forDisplay(f.What)), Plain(forDisplay(f.Change)), slices.Contains(x.o.Accept, name)
	if x.reported[f] {
		return
	}
	x.reported[f] = true
	x.report.Findings = append(x.report.Findings, f)
	if f.IsUnevaluated() {
		x.report.Unreadable = append(x.report.Unreadable, Unevaluated{Name: name, File: f.File, Line: f.Line, Text: f.What, Accepted: f.Accepted})
	}
}

func severity(s Severity) func(*Finding) { return func(f *Finding) { f.Severity = s } }

func change(text string) func(*Finding) { return func(f *Finding) { f.Change = text } }

// addUnevaluated reports input that could not be evaluated.
func (x *audit) addUnevaluated(name string, at location, text string) {
	x.outcomes++
	x.add(name, at, text)
}

// maxSteps limits the work spent on tracing commands, which is otherwise unbounded for scripts that
// call each other.
const maxSteps = 4_000_000

// spend adds steps to the work done so far, and reports whether the total is within maxSteps.
func (x *audit) spend(steps int, at location) bool {
	if x.steps > maxSteps {
		x.outcomes++ // the limit has been reported
		return false
	}
	if x.steps += steps; x.steps > maxSteps {
		x.addUnevaluated(notRead, at, "too many commands: the rest of this file and all later files were not evaluated; pass fewer files at a time")
	}
	return x.steps <= maxSteps
}

// Plain sanitizes text for display in a terminal. It joins lines, limits the length, and replaces
// control characters.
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

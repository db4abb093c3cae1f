package doctor

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
)

// process is a program as something starts it.
type process struct {
	at       place
	program  string
	args     []word
	env      map[string]word
	hidden   []string        // sources of variables that are not at hand
	firm     map[string]bool // variables that none of those sources overrides
	missing  []gap           // what may change the arguments or settings and is not at hand
	view     *view
	dir      string // the working directory; empty: that of the file, or of the image
	input    string // the embedded file on its standard input
	fed      bool   // a pipe or a file is on its standard input
	image    image
	related  bool // a name or a variable suggests that it starts one of the programs
	partial  bool // only a configuration file is known, and no command
	guessed  bool // the program is inferred from the name of an image, which may have other defaults
	reported bool // the unknown command that starts it has been reported
	depth    int  // the number of shells, wrappers and containers around it
}

// gap is something that is not known about a process.
type gap struct{ finding, text string }

func newProcess(at place, v *view) *process {
	return &process{at: at, env: map[string]word{}, firm: map[string]bool{}, view: v}
}

// hostProcess returns a process outside containers. It sees what the commands of its file write.
func (x *exam) hostProcess(at place) *process {
	file := x.onDisk(at).file
	if x.views[file] == nil {
		x.views[file] = &view{}
	}
	return newProcess(at, x.views[file])
}

// child returns a copy that shares only the view of files.
func (p *process) child() *process {
	c := *p
	c.env, c.firm = maps.Clone(p.env), maps.Clone(p.firm)
	c.hidden, c.missing = slices.Clip(p.hidden), slices.Clip(p.missing)
	return &c
}

func (p *process) set(name string, value word) { p.env[name], p.firm[name] = value, true }

// assign sets a variable from NAME=value.
func (p *process) assign(w word) {
	if name, value, ok := strings.Cut(w.text, "="); ok {
		p.set(name, word{value, w.at})
	}
}

// maxGaps is the number of gaps that a report names for one process.
const maxGaps = 8

// hide records a source of variables that is not at hand. It may override all earlier ones.
func (p *process) hide(source string) {
	if !slices.Contains(p.hidden, source) && len(p.hidden) < maxGaps {
		p.hidden = append(p.hidden, source)
	}
	p.firm = map[string]bool{}
}

// lookup returns a variable on which the command line depends.
func (p *process) lookup(name string) (word, bool) {
	if !p.firm[name] {
		p.readsEnvironment()
	}
	w, ok := p.env[name]
	return w, ok
}

// readsEnvironment records that any variable may change the settings of the process.
func (p *process) readsEnvironment() {
	for _, source := range p.hidden {
		p.lacks(notRead, source)
	}
}

func (p *process) lacks(finding, text string) {
	if g := (gap{finding, text}); !slices.Contains(p.missing, g) && len(p.missing) < maxGaps {
		p.missing = append(p.missing, g)
	}
}

func (p *process) environ() []string {
	var out []string
	for _, name := range sortedKeys(p.env) {
		out = append(out, name+"="+p.env[name].text)
	}
	return out
}

// options returns the words of all variables that hold options of a command.
func (p *process) options() []word {
	var out []word
	for _, key := range sortedKeys(p.env) {
		if w := p.env[key]; strings.HasPrefix(strings.TrimSpace(w.text), "-") {
			out = append(out, wordsOf(w.text, w.at)...)
		}
	}
	return out
}

var (
	// switchFlag matches the flags of the programs that take no value in the next word.
	switchFlag = regexp.MustCompile(`^--?(server|bootstrap|dev|ui|rejoin|syslog|debug|D|d|daemon|tls|tlsverify|experimental|live-restore|selinux-enabled|profiling|pre-vote|force-new-cluster|strict-reconfig-check|allow-privileged|or-standby|log-json|insecure-allow-plaintext|.*(client-cert-auth|auto-tls|anonymous-auth|verification)|(enable|disable)-(v2|pprof|grpc-gateway|.*script-checks|host-node-id|keyring-file|bootstrap-token-auth|aggregator-routing))$`)
	// holdsOptions matches the names of variables that have several arguments.
	holdsOptions = regexp.MustCompile(`(?i)opt(s|ions)|args|flags|params|extra|@`)
)

// isValue reports whether an argument is the value of the flag before it.
func isValue(args []word, i int) bool {
	if i == 0 {
		return false
	}
	flag := args[i-1].text
	return strings.HasPrefix(flag, "-") && flag != "--" && !strings.Contains(flag, "=") && !switchFlag.MatchString(flag)
}

// resolveArguments removes the arguments that may stand for any flags, and records them as gaps.
func (p *process) resolveArguments() {
	var known []word
	for i, w := range p.args {
		name, _, _ := strings.Cut(w.text, "=")
		found := placeholder.FindString(name)
		switch {
		case isTemplate(w.text):
			p.lacks(notResolved, "a template")
		case found != "" && (!isValue(p.args, i) || found == w.text && holdsOptions.MatchString(found)):
			p.lacks(notResolved, variableName(found))
			continue
		}
		known = append(known, w)
	}
	p.args = known
}

var plainPlaceholder = regexp.MustCompile(`^\$[{(]?[\w@]+[})]?$`)

// variableName returns the first placeholder of a text for a report. A default value or a command
// in it may contain a secret.
func variableName(text string) string {
	if name := shown(placeholder.FindString(text)); plainPlaceholder.MatchString(name) {
		return name
	}
	if isTemplate(text) {
		return "a template"
	}
	return "an expression"
}

// reportGaps reports what is not known about a process. What is its name in a sentence.
func (x *exam) reportGaps(p *process, what string) {
	for _, kind := range [][3]string{
		{notRead, "some settings of %s are in %s", ": name that too"},
		{notResolved, "some settings of %s come from %s", ", whose value no file at hand contains"},
		{notUnderstood, "some settings of %s may come from %s", ", which doctor cannot read"},
	} {
		var texts []string
		for _, g := range p.missing {
			if g.finding == kind[0] && !(p.reported && g.finding == notUnderstood) {
				texts = append(texts, g.text)
			}
		}
		if len(texts) > 0 {
			x.doubt(kind[0], p.at, fmt.Sprintf(kind[1], what, strings.Join(texts, ", "))+kind[2])
		}
	}
}

// decided reports whether the value of a setting is known well enough. Otherwise it reports a doubt.
func (x *exam) decided(known bool, setting string, value word) bool {
	switch {
	case known:
	case unresolved(value.text):
		x.doubt(notResolved, value.at, "the value of "+setting+" comes from "+variableName(value.text)+", whose value no file at hand contains")
	default:
		x.doubt(notUnderstood, value.at, "the value of "+setting+" is not valid: if it is a placeholder, fill it in first")
	}
	return known
}

// flagsOf returns all values of each flag, for programs whose flags have two hyphens.
func flagsOf(args []word) map[string][]word {
	flags := map[string][]word{}
	for i := 0; i < len(args); i++ {
		flag, ok := strings.CutPrefix(args[i].text, "--")
		if !ok {
			continue
		}
		name, value, hasValue := strings.Cut(flag, "=")
		w := word{value, args[i].at}
		switch {
		case hasValue:
		case i+1 < len(args) && isValue(args, i+1) && !strings.HasPrefix(args[i+1].text, "-"):
			i++
			w.text = args[i].text
		default:
			w.text = "true"
		}
		name = strings.ReplaceAll(name, "_", "-")
		flags[name] = append(flags[name], w)
	}
	return flags
}

// last returns the value that counts of a flag that may be repeated.
func last(values []word) word {
	if len(values) == 0 {
		return word{}
	}
	return values[len(values)-1]
}

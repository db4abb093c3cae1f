package doctor

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
)

// process describes an invocation of a program.
type process struct {
	at                location
	program           string
	args              []word
	env               map[string]word
	unknownEnvSources []string        // unavailable sources of environment variables
	certain           map[string]bool // variables that no unavailable source can override
	missing           []gap           // unavailable inputs that may change the arguments or settings
	view              *view
	dir               string // working directory; empty means the directory of the file, or the image's default
	input             string // embedded file connected to standard input
	stdinRedirected   bool   // standard input is a pipe or a file
	image             image
	related           bool // a name or variable suggests that the process starts one of the system's programs
	partial           bool // only a configuration file is known, not the command line
	guessed           bool // the program is inferred from the name of an image, which may have different defaults
	reported          bool // the unknown command that starts the process has been reported
	depth             int  // number of enclosing shells, wrappers and containers
}

// gap describes missing information about a process.
type gap struct{ finding, text string }

func newProcess(at location, v *view) *process {
	return &process{at: at, env: map[string]word{}, certain: map[string]bool{}, view: v}
}

// hostProcess returns a process that runs outside any container. The process can read the files
// written by other commands in the same input file.
func (x *audit) hostProcess(at location) *process {
	file := x.onDisk(at).file
	if x.views[file] == nil {
		x.views[file] = &view{}
	}
	return newProcess(at, x.views[file])
}

// child returns a copy of p that shares only the file system view.
func (p *process) child() *process {
	c := *p
	c.env, c.certain = maps.Clone(p.env), maps.Clone(p.certain)
	c.unknownEnvSources, c.missing = slices.Clip(p.unknownEnvSources), slices.Clip(p.missing)
	return &c
}

func (p *process) set(name string, value word) { p.env[name], p.certain[name] = value, true }

// assign sets a variable from NAME=value.
func (p *process) assign(w word) {
	if name, value, ok := strings.Cut(w.text, "="); ok {
		p.set(name, word{value, w.at})
	}
}

// maxGaps is the maximum number of gaps reported for one process.
const maxGaps = 8

// addUnknownEnvSource records an unavailable source of environment variables, which may override
// any variable set earlier.
func (p *process) addUnknownEnvSource(source string) {
	if !slices.Contains(p.unknownEnvSources, source) && len(p.unknownEnvSources) < maxGaps {
		p.unknownEnvSources = append(p.unknownEnvSources, source)
	}
	p.certain = map[string]bool{}
}

// lookup returns a variable on which the command line depends.
func (p *process) lookup(name string) (word, bool) {
	if !p.certain[name] {
		p.readsEnvironment()
	}
	w, ok := p.env[name]
	return w, ok
}

// readsEnvironment records that any variable may change the settings of the process.
func (p *process) readsEnvironment() {
	for _, source := range p.unknownEnvSources {
		p.addGap(notRead, source)
	}
}

func (p *process) addGap(finding, text string) {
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

// options returns the words of all variables that contain command-line options.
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
	// switchFlag matches the flags that do not take a separate value.
	switchFlag = regexp.MustCompile(`^--?(server|bootstrap|dev|ui|rejoin|syslog|debug|D|d|daemon|tls|tlsverify|experimental|live-restore|selinux-enabled|profiling|pre-vote|force-new-cluster|strict-reconfig-check|allow-privileged|or-standby|log-json|insecure-allow-plaintext|.*(client-cert-auth|auto-tls|anonymous-auth|verification)|(enable|disable)-(v2|pprof|grpc-gateway|.*script-checks|host-node-id|keyring-file|bootstrap-token-auth|aggregator-routing))$`)
	// holdsOptions matches the names of variables that typically hold several arguments.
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

// resolveArguments removes the arguments that could expand to arbitrary flags, and records them as
// gaps.
func (p *process) resolveArguments() {
	var known []word
	for i, w := range p.args {
		name, _, _ := strings.Cut(w.text, "=")
		found := placeholder.FindString(name)
		switch {
		case isTemplate(w.text):
			p.addGap(notResolved, "a template")
		case found != "" && (!isValue(p.args, i) || found == w.text && holdsOptions.MatchString(found)):
			p.addGap(notResolved, variableName(found))
			continue
		}
		known = append(known, w)
	}
	p.args = known
}

var plainPlaceholder = regexp.MustCompile(`^\$[{(]?[\w@]+[})]?$`)

// variableName describes the first placeholder in text for use in a report. It omits default values
// and commands, which may contain secrets.
func variableName(text string) string {
	if name := forDisplay(placeholder.FindString(text)); plainPlaceholder.MatchString(name) {
		return name
	}
	if isTemplate(text) {
		return "a template"
	}
	return "an expression"
}

// reportGaps reports the missing information about a process. The what argument is a noun phrase
// that identifies the process in messages.
func (x *audit) reportGaps(p *process, what string) {
	for _, kind := range [][3]string{
		{notRead, "some settings for %s are in %s", "; pass that file as an argument too"},
		{notResolved, "some settings for %s come from %s", ", whose value is not defined in any input file"},
		{notUnderstood, "some settings for %s may come from %s", ", which doctor cannot analyze"},
	} {
		var texts []string
		for _, g := range p.missing {
			if g.finding == kind[0] && !(p.reported && g.finding == notUnderstood) {
				texts = append(texts, g.text)
			}
		}
		if len(texts) > 0 {
			x.addUnevaluated(kind[0], p.at, fmt.Sprintf(kind[1], what, strings.Join(texts, ", "))+kind[2])
		}
	}
}

// requireKnown returns known. If known is false, it also reports that the setting could not be
// evaluated.
func (x *audit) requireKnown(known bool, setting string, value word) bool {
	switch {
	case known:
	case unresolved(value.text):
		x.addUnevaluated(notResolved, value.at, "the value of "+setting+" comes from "+variableName(value.text)+", whose value is not defined in any input file")
	default:
		x.addUnevaluated(notUnderstood, value.at, "the value of "+setting+" is invalid; if it is a placeholder, fill it in first")
	}
	return known
}

// flagsOf returns all values of each flag, for programs that use double-hyphen flags.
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

// last returns the effective value of a flag that may be repeated.
func last(values []word) word {
	if len(values) == 0 {
		return word{}
	}
	return values[len(values)-1]
}

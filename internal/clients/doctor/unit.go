package doctor

import (
	"cmp"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// entry is one setting in a systemd unit.
type entry struct {
	section, key string
	value        joinedText
	at           location
}

var (
	unitLine    = regexp.MustCompile(`(?m)^[ \t]*(\[(Unit|Service|Socket|Container|Install)\][ \t]*$|ExecStart[ \t]*=)`)
	sectionLine = regexp.MustCompile(`^\[[A-Za-z][\w -]*\]$`)
	unitKey     = regexp.MustCompile(`^[A-Z][a-z]+[A-Za-z]*[ \t]*=`)
)

// isUnit reports whether a file is a systemd unit or a unit fragment, as opposed to a script that
// contains a unit.
func isUnit(data []byte) bool {
	line := firstLine(data)
	return (sectionLine.MatchString(line) || unitKey.MatchString(line)) && unitLine.Match(data)
}

// entriesOf parses a unit. A trailing backslash continues a line, even across comment lines.
func entriesOf(name string, data []byte) []entry {
	var out []entry
	section, open := "Service", false // a unit fragment may lack a section header
	for i, line := range strings.Split(string(data), "\n") {
		at := location{name, i + 1}
		text := strings.TrimSpace(line)
		if text == "" && !open || text != "" && (text[0] == '#' || text[0] == ';') {
			continue
		}
		goesOn := strings.HasSuffix(text, `\`)
		text = strings.TrimRight(text, `\`) // units written for here-documents use two backslashes
		switch {
		case open:
			out[len(out)-1].value.add(strings.TrimSpace(text), at)
		case text[0:min(1, len(text))] == "[":
			section = strings.Trim(text, "[] ")
		default:
			key, value, ok := strings.Cut(text, "=")
			if !ok {
				continue
			}
			e := entry{section: section, key: strings.TrimSpace(key), at: at}
			e.value.add(strings.TrimSpace(value), at)
			out = append(out, e)
		}
		open = goesOn && (open || strings.Contains(text, "="))
	}
	return out
}

// unitEntries reads a unit with its drop-ins.
func (x *audit) unitEntries(name string, data []byte) []entry {
	directories := []string{filepath.Dir(name)}
	if path, err := filepath.Abs(name); err == nil && slices.Contains(x.unitDirectories(), filepath.Dir(path)) || len(x.o.Files) == 0 {
		directories = x.unitDirectories()
	}
	base := filepath.Base(name)
	dropIns := map[string]string{} // keyed by base name; the first directory takes precedence
	for _, dir := range directories {
		instances, _ := x.list(dir)
		for _, d := range instances {
			if before, _, ok := strings.Cut(base, "@."); ok && strings.HasPrefix(d.Name(), before+"@") && strings.HasSuffix(d.Name(), ".d") && d.Name() != base+".d" {
				x.addUnevaluated(notRead, location{file: filepath.Join(dir, d.Name())}, "drop-ins for a single instance of a template unit are not evaluated; pass the output of `systemctl cat` for that instance")
			}
		}
		dir = filepath.Join(dir, base+".d")
		for _, f := range x.entriesIn(dir) {
			if _, hidden := dropIns[f.Name()]; !hidden && strings.HasSuffix(f.Name(), ".conf") {
				dropIns[f.Name()] = filepath.Join(dir, f.Name())
			}
		}
	}
	entries := entriesOf(name, data)
	for _, base := range sortedKeys(dropIns) {
		if more, ok := x.optional(dropIns[base]); ok && x.rendered(dropIns[base], more) {
			x.used[dropIns[base]] = true
			entries = append(entries, entriesOf(dropIns[base], more)...)
		}
	}
	return entries
}

// unit is a systemd service or Podman container unit, with its drop-ins applied.
type unit struct {
	x       *audit
	name    string
	at      location
	entries map[string][]entry // by section and key
}

// unit checks the commands in a unit.
func (x *audit) unit(name string, data []byte) {
	if !x.rendered(name, data) {
		return
	}
	u := &unit{x: x, name: name, at: location{name, 1}, entries: map[string][]entry{}}
	for _, e := range x.unitEntries(name, data) {
		key := e.section + "." + e.key
		if len(u.entries) == 0 {
			u.at = e.at
		}
		if u.entries[key] = append(u.entries[key], e); len(e.value.text) == 0 {
			u.entries[key] = nil
		}
	}
	if d, ok := x.system.(docker); ok {
		d.socket(x, name, u.entries["Socket.ListenStream"])
	}
	before := x.outcomes
	for _, key := range []string{"ExecStartPre", "ExecStart", "ExecStartPost"} {
		for _, e := range u.entries["Service."+key] {
			p := u.process(e.at)
			p.related = key == "ExecStart" && (p.related || x.mentions(filepath.Base(name)))
			for _, words := range commandsOf(e) {
				c := p.child()
				x.start(c, u.command(c, words))
			}
		}
	}
	if image := u.entries["Container.Image"]; len(image) > 0 {
		p := u.process(image[0].at)
		x.start(p, u.quadlet(p, image[len(image)-1]))
	}
	if p := u.process(u.at); x.outcomes == before && len(u.entries["Service.ExecStart"]) == 0 {
		p.addGap(notRead, "the unit that this fragment belongs to")
		x.system.variables(x, p)
	}
}

// process returns a process with the unit's environment. Environment files override Environment=.
// Environment files are reread for each command, because an earlier command may modify them.
func (u *unit) process(at location) *process {
	p := u.x.hostProcess(at)
	for _, e := range u.entries["Service.WorkingDirectory"] {
		p.dir = strings.TrimPrefix(e.value.String(), "-")
	}
	for _, e := range u.entries["Service.Environment"] {
		u.x.spend(len(e.value.text), at)
		for _, w := range e.value.words() {
			p.assign(w)
		}
	}
	for _, e := range u.entries["Service.PassEnvironment"] {
		for _, w := range e.value.words() {
			if _, set := p.env[w.text]; !set {
				p.set(w.text, word{unknown(w.text), w.at})
			}
		}
	}
	for _, e := range u.entries["Service.EnvironmentFile"] {
		ref, optional := strings.CutPrefix(e.value.String(), "-")
		file := word{u.specifiers(ref), e.at}
		if optional && u.x.absent(p, file) {
			continue
		}
		for _, d := range u.x.definitions(p, file) {
			if !d.exported && !d.bare {
				p.set(d.name, d.value)
			} else if d.exported && u.x.signs.name.MatchString(d.name) {
				u.x.add("setting-ignored", d.value.at, "systemd ignores EnvironmentFile lines that start with export, so "+d.name+" is not set", change("remove the word export"))
			}
		}
	}
	for _, e := range u.entries["Service.UnsetEnvironment"] {
		for _, w := range e.value.words() {
			name, _, _ := strings.Cut(w.text, "=")
			delete(p.env, name)
		}
	}
	p.related = u.x.configures(p)
	return p
}

// specifiers expands the unit name specifiers in a path.
func (u *unit) specifiers(text string) string {
	full := filepath.Base(u.name)
	name := strings.TrimSuffix(full, filepath.Ext(full))
	prefix, instance, _ := strings.Cut(name, "@")
	instance = cmp.Or(instance, unknown("instance"))
	return strings.NewReplacer("%n", full, "%N", name, "%p", prefix, "%i", instance, "%I", instance, "%E", "/etc", "%t", "/run", "%S", "/var/lib", "%%", "%", "%", unknown("…")).Replace(text)
}

var wholeVariable = regexp.MustCompile(`^\$(?:([A-Za-z_]\w*)|\{([A-Za-z_]\w*)\})$`)

// commandsOf returns the commands in a setting. Commands are separated by a standalone semicolon.
func commandsOf(e entry) [][]word {
	commands := [][]word{nil}
	for _, w := range e.value.words() {
		if i := len(commands) - 1; w.text != ";" {
			commands[i] = append(commands[i], w)
		} else {
			commands = append(commands, nil)
		}
	}
	return commands
}

// command returns the words of a command with variables expanded.
func (u *unit) command(p *process, words []word) []word {
	if len(words) == 0 {
		return nil
	}
	program := strings.TrimLeft(words[0].text, "@-:+!|")
	if prefix := strings.TrimSuffix(words[0].text, program); strings.Contains(prefix, "@") && len(words) > 1 {
		words = words[1:] // the second word only sets argv[0]
	}
	words[0].text = program
	// If the unit's environment is fully known, an unset variable expands to an empty string.
	complete := len(p.unknownEnvSources) == 0 && (len(u.x.o.Files) == 0 || len(u.entries["Service.EnvironmentFile"]) > 0)
	var out []word
	for _, w := range words {
		m := wholeVariable.FindStringSubmatch(w.text)
		if m == nil {
			out = append(out, word{interpolate(w.text, false, p.lookup), w.at})
			continue
		}
		value, set := p.lookup(m[1] + m[2])
		u.x.spend(len(value.text), w.at)
		switch {
		case !set && !complete:
			out = append(out, word{unknown(m[1] + m[2]), w.at})
		case m[2] != "" && !strings.HasPrefix(value.text, "-"):
			out = append(out, word{value.text, cmp.Or(value.at, w.at)})
		case u.x.steps <= maxSteps:
			out = append(out, wordsOf(value.text, value.at)...)
		}
	}
	return out
}

// quadlet returns the command that Podman generates from a [Container] section.
func (u *unit) quadlet(p *process, image entry) []word {
	words := wordsAt(image.at, "podman", "run", "--name="+filepath.Base(u.name))
	for _, o := range [][2]string{{"Environment", "--env="}, {"EnvironmentFile", "--env-file="}, {"Volume", "--volume="}, {"Mount", "--mount="}, {"Entrypoint", "--entrypoint="}, {"Secret", "--secret="}, {"PodmanArgs", ""}} {
		for _, e := range u.entries["Container."+o[0]] {
			for _, w := range e.value.words() {
				words = append(words, word{o[1] + w.text, w.at})
			}
		}
	}
	words = append(words, u.command(p, image.value.words())...)
	for _, e := range u.entries["Container.Exec"] {
		for _, w := range e.value.words() {
			words = append(words, word{interpolate(w.text, false, p.lookup), w.at})
		}
	}
	return words
}

// unitDirectories returns the host's unit directories in order of precedence.
func (x *audit) unitDirectories() (dirs []string) {
	for _, d := range []string{"/etc/systemd/system", "/run/systemd/system", "/etc/containers/systemd", "/usr/local/lib/systemd/system", "/usr/lib/systemd/system", "/lib/systemd/system"} {
		dirs = append(dirs, x.onHost(d))
	}
	return dirs
}

// hostUnits checks each unit on the host whose name or command refers to the system.
func (x *audit) hostUnits() {
	seen := map[string]bool{}
	for _, dir := range x.unitDirectories() {
		for _, f := range x.entriesIn(dir) {
			name := filepath.Join(dir, f.Name())
			if seen[f.Name()] || f.IsDir() || !among(filepath.Ext(name), ".service .socket .container") {
				continue
			}
			seen[f.Name()] = true
			if !x.mentions(f.Name()) && !x.commandMentions(name) {
				continue
			}
			if data, ok := x.optional(name); ok {
				x.unit(name, data)
			}
		}
	}
}

// commandMentions reports whether a unit's command refers to one of the system's programs or
// images.
func (x *audit) commandMentions(name string) bool {
	if !x.regular(name) {
		return false
	}
	data, _ := x.read(name) // ignore unreadable units that belong to other programs
	return x.signs.setting.Match(data) || slices.ContainsFunc(entriesOf(name, data), func(e entry) bool {
		return among(e.key, "ExecStart Image") && slices.ContainsFunc(e.value.words(), func(w word) bool {
			base, _, _ := strings.Cut(path.Base(w.text), ":")
			return x.signs.program.MatchString(base)
		})
	})
}

package doctor

import (
	"cmp"
	"path"
	"regexp"
	"slices"
	"strings"
)

// maxDepth is the maximum nesting depth of shells, wrappers, functions and containers.
const maxDepth = 48

// harmless lists commands that do not start other programs.
const harmless = `: . [ true false test echo printf cat tee cp mv ln install rm rmdir mkdir touch chmod chown chgrp chcon
	ls pwd stat df du id whoami uname date sleep wait kill pkill killall trap read umask ulimit which type hash hostname
	sed awk grep egrep cut tr sort uniq head tail wc seq expr basename dirname readlink realpath mktemp base64 jq yq envsubst
	tar unzip gzip gunzip curl wget nc ping nslookup dig host getent ip ifconfig ss netstat iptables ufw firewall-cmd
	apt apt-get yum dnf apk rpm dpkg useradd adduser groupadd addgroup usermod mount umount sysctl modprobe logger
	systemctl service journalctl openssl cfssl cfssljson git ps pgrep pidof lsof etcdctl etcdutl kubectl`

const shells = "sh bash dash ash ksh zsh"

// wrapper describes a command that runs another command, given in its arguments.
type wrapper struct {
	valued   string // options that take a separate value
	operands int    // number of arguments between the options and the wrapped command
}

var wrappers = map[string]wrapper{
	"exec": {valued: "-a"}, "command": {}, "nohup": {}, "setsid": {}, "time": {}, "busybox": {}, "dind": {},
	"env": {valued: "-u --unset -C --chdir"}, "sudo": {valued: "-u --user -g --group"}, "doas": {valued: "-u"},
	"gosu": {operands: 1}, "su-exec": {operands: 1}, "setuidgid": {operands: 1}, "s6-setuidgid": {operands: 1},
	"runuser": {valued: "-u --user -g --group"}, "setpriv": {valued: "--reuid --regid --groups"}, "chpst": {valued: "-u -U"},
	"tini": {valued: "-p -e"}, "dumb-init": {valued: "-r --rewrite"}, "catatonit": {}, "go-runner": {},
	"nice": {valued: "-n"}, "ionice": {valued: "-c -n"}, "chrt": {operands: 1}, "taskset": {operands: 1},
	"stdbuf": {valued: "-i -o -e"}, "numactl": {valued: "-N -m -C"}, "prlimit": {}, "hyperkube": {},
	"timeout": {valued: "-s -k", operands: 1}, "flock": {valued: "-w -E", operands: 1},
}

// tool matches auxiliary programs and images whose names contain the name of a system, such as
// etcdctl.
var tool = regexp.MustCompile(`(?i)etcd(ctl|utl|keeper|adm)|envconsul|exporter|operator|backup|restore|snapshot|defrag|browser|viewer|workbench|manage\b|[-_]ui\b|consul[-_](template|k8s|dataplane|envoy|esm|alerts|registrator|replicate|terraform)|registrator|cert-agent`)

// mentions reports whether a name suggests one of the system's programs.
func (x *audit) mentions(name string) bool {
	return x.signs.name.MatchString(name) && !tool.MatchString(name)
}

// configures reports whether a process has an environment variable that configures the system.
func (x *audit) configures(p *process) bool {
	return slices.ContainsFunc(p.environ(), x.signs.setting.MatchString)
}

// start traces the command of a unit, container or script. If the command appears to start one of
// the system's programs but none is found, start reports the first unknown command.
func (x *audit) start(p *process, words []word) {
	x.traceWith(p, func() { x.launch(p, words) })
}

// traceWith is like start, but calls follow to trace the commands.
func (x *audit) traceWith(p *process, follow func()) {
	outer, before := x.unknownCommands, x.outcomes
	x.unknownCommands = nil
	x.traceDepth++
	follow()
	if p.related && x.outcomes == before && len(x.unknownCommands) > 0 {
		x.unknownCommand(p, x.unknownCommands[0])
		p.addGap(notUnderstood, commandName(x.unknownCommands[0]))
		p.reported = true
		x.system.variables(x, p)
	}
	x.unknownCommands = outer
	if x.traceDepth--; x.traceDepth > 0 {
		return
	}
	for _, name := range x.sourced { // environment files that only other programs used are checked separately
		x.checked["variables in "+name] = x.checked["variables in "+name] || x.outcomes > before
		if !x.checked["variables in "+name] && x.settingLine(x.contents[name]) > 0 {
			x.used[name], x.contributed[name] = false, false
		}
	}
	x.sourced = nil
}

func (x *audit) unknownCommand(p *process, command word) {
	x.addUnevaluated(notUnderstood, cmp.Or(command.at, p.at), commandName(command)+" may start "+x.report.System+", but doctor cannot analyze it; pass the script as an argument too, or check the running server with --endpoints")
}

// commandName returns a command's name for use in a report, omitting anything that may be an
// argument.
func commandName(command word) string {
	if strings.HasPrefix(command.text, "the ") {
		return command.text
	}
	name, _, _ := strings.Cut(strings.TrimSpace(command.text), " ")
	name, _, _ = strings.Cut(name, "=")
	return "the command " + name
}

// launch traces a command to the program that it starts. It may modify p.
func (x *audit) launch(p *process, words []word) {
	if len(words) == 0 || !x.spend(len(words)+len(p.env), p.at) || !x.descend(p) {
		return
	}
	name, args := path.Base(words[0].text), words[1:]
	w, wraps := wrappers[name]
	switch {
	case p.image.script != nil && p.image.script(x, p, words):
	case among(name, harmless):
		x.effects(p, words)
	case among(name, shells):
		x.shellCommand(p, words)
	case wraps:
		x.launch(p, w.command(p, name, args))
	case x.script(p, words):
	case x.signs.program.MatchString(name):
		p.program, p.args = name, args
		x.system.evaluate(x, p)
	case name == "holdfast" && len(args) > 0 && x.signs.program.MatchString(args[0].text):
		x.launch(p, args)
	case among(name, "docker podman nerdctl docker-compose podman-compose"):
		x.runtime(p, name, args)
	case name == "helm" && x.installsChart(args):
		x.addUnevaluated(notResolved, words[0].at, notRenderedChart)
	case among(name, "su") && slices.Contains(textsOf(args[:max(len(args)-1, 0)]), "-c"):
		x.shell(p, args[slices.Index(textsOf(args), "-c")+1], nil)
	default:
		x.opaque(p, words)
	}
}

func (x *audit) descend(p *process) bool {
	if p.depth++; p.depth > maxDepth {
		x.addUnevaluated(notRead, p.at, "commands are nested too deeply here and were not evaluated")
	}
	return p.depth <= maxDepth
}

// command returns the wrapped command, and applies the wrapper's changes to the environment.
func (w wrapper) command(p *process, name string, args []word) []word {
	if name == "sudo" && !slices.ContainsFunc(args, func(a word) bool { return a.text == "-E" || a.text == "--preserve-env" }) {
		for key, value := range p.env { // whether variables are preserved depends on the sudo configuration
			p.env[key] = word{unknown(key), value.at}
		}
	}
	for operands := w.operands; len(args) > 0; args = args[1:] {
		switch text := args[0].text; {
		case name == "command" && among(text, "-v -V"),
			name == "hyperkube" && among(strings.TrimPrefix(text, "kube-"), "proxy scheduler controller-manager"):
			return nil
		case name == "env" && among(text, "-i - --ignore-environment"):
			p.env, p.unknownEnvSources = map[string]word{}, nil
		case name == "env" && strings.HasPrefix(text, "--unset="):
			delete(p.env, strings.TrimPrefix(text, "--unset="))
		case name == "env" && splitOption.MatchString(text):
			return splitString(p, args)
		case among(text, w.valued) && len(args) > 1:
			if args = args[1:]; name == "env" && among(text, "-u --unset") {
				delete(p.env, args[0].text)
			}
		case strings.HasPrefix(text, "-"):
		case assignment.MatchString(text):
			p.assign(args[0])
		case operands > 0:
			operands--
		default:
			return args
		}
	}
	return nil
}

// splitOption matches the -S and --split-string options of env, including any preceding short flags
// and the value.
var splitOption = regexp.MustCompile(`(?s)^(?:-([iv]*)S|--s[a-z-]*=?)(.*)`)

// splitString returns the env command with -S STRING replaced by the words in STRING.
func splitString(p *process, args []word) []word {
	m := splitOption.FindStringSubmatch(args[0].text)
	line, rest := word{m[2], args[0].at}, args[1:]
	if line.text == "" && len(rest) > 0 {
		line, rest = rest[0], rest[1:]
	}
	if strings.ContainsAny(line.text, `\#`) { // env has its own escapes and comments
		p.addGap(notUnderstood, "the argument of env -S")
	}
	command := wordsAt(line.at, "env")
	if strings.Contains(m[1], "i") {
		command = wordsAt(line.at, "env", "-i")
	}
	return slices.Concat(command, wordsOf(line.text, line.at), rest)
}

// installsChart reports whether a helm command installs or renders a chart that may deploy the
// system.
func (x *audit) installsChart(args []word) bool {
	verb := slices.IndexFunc(args, func(w word) bool { return among(w.text, "install upgrade template") })
	for i := verb + 1; verb >= 0 && i < len(args); i++ {
		if x.signs.name.MatchString(path.Base(args[i].text)) || mayBeEmpty(args[i].text) && !isValue(args, i) {
			return true
		}
	}
	return false
}

// opaque handles an unknown command. If the arguments contain one of the system's programs or
// settings, the arguments are still evaluated, although the command may add further settings.
func (x *audit) opaque(p *process, words []word) {
	name := commandName(words[0])
	for i, w := range words[1:] {
		if x.looksStarted(w.text, words[i+2:]) {
			before := x.outcomes
			p.addGap(notUnderstood, name)
			if x.launch(p, words[i+1:]); x.outcomes > before {
				return
			}
			break
		}
	}
	switch base := path.Base(words[0].text); {
	case base == "xargs" && x.signs.program.MatchString(path.Base(last(words).text)):
		x.unknownCommand(p, words[0])
	case x.signs.setting.MatchString(joined(words)):
		x.unknownCommand(p, words[0])
		p.addGap(notUnderstood, name)
		p.args, p.reported = words[1:], true
		x.system.evaluate(x, p)
	case x.mentions(base), isTemplate(words[0].text) && p.related:
		x.unknownCommand(p, words[0])
	case !tool.MatchString(base):
		x.unknownCommands = append(x.unknownCommands, words[0])
	}
}

// looksStarted reports whether an argument of an unknown command is likely the start of a nested
// command, rather than a user or package name.
func (x *audit) looksStarted(program string, args []word) bool {
	base := path.Base(program)
	if len(args) == 0 || !x.signs.program.MatchString(base) {
		return among(base, shells) && len(args) > 1 && args[0].text == "-c"
	}
	first, line := args[0].text, joined(args[:min(len(args), 200)])
	return first == "agent" || x.signs.setting.MatchString(line) || strings.Contains(line, "-config-file") ||
		strings.Contains(program, "bin/") && (strings.HasPrefix(first, "-") || mayBeEmpty(first))
}

// shellCommand traces `sh -c SCRIPT`, `sh FILE`, or a shell that reads from standard input.
func (x *audit) shellCommand(p *process, words []word) {
	args, inline := words[1:], false
	for len(args) > 0 && len(args[0].text) > 1 && strings.ContainsAny(args[0].text[:1], "-+") && !strings.ContainsAny(args[0].text, " \n") {
		flags := args[0].text
		if args = args[1:]; strings.HasPrefix(flags, "--") {
			continue
		}
		inline = inline || strings.Contains(flags, "c")
		if strings.Contains(flags, "o") && len(args) > 0 {
			args = args[1:]
		}
	}
	switch {
	case inline && len(args) > 0:
		x.shell(p, args[0], args[min(2, len(args)):])
	case len(args) > 0:
		if p.image.script != nil && p.image.script(x, p, args) {
			return
		}
		if name, ok := x.locate(p, args[0]); !ok || !x.follow(p, name, args) {
			x.opaque(p, args)
		}
	case p.input != "" && x.follow(p, p.input, words):
	case p.stdinRedirected:
		x.unknownCommands = append(x.unknownCommands, words[0])
	}
}

// script traces a command if it is a shell script that is available.
func (x *audit) script(p *process, words []word) bool {
	base := path.Base(words[0].text)
	if among(base, "etcd-wrapper dockerd-rootless.sh") || !strings.Contains(words[0].text, "/") && path.Ext(base) != ".sh" {
		return false
	}
	name, ok := x.locate(p, words[0])
	if !ok || x.maybeOtherHost(name, words[0].at) {
		return false
	}
	data, known := x.contents[name]
	if info, err := x.stat(name); !known && err == nil && info.Mode().IsRegular() && info.Size() <= maxScript {
		data, _ = x.read(name) // an unreadable script is treated as an unknown command
	}
	return (shebang.Match(data) || path.Ext(base) == ".sh") && x.follow(p, name, words)
}

// follow traces the script in a file, unless that script is already being traced.
func (x *audit) follow(p *process, name string, words []word) bool {
	data, err := x.content(name)
	if err != nil || x.tracing[name] {
		return false
	}
	x.use(p, name, words[0])
	x.tracing[name] = true
	defer delete(x.tracing, name)
	x.shell(p, word{string(data), location{name, 1}}, words[1:])
	return true
}

// effects records the files that a harmless command writes.
func (x *audit) effects(p *process, words []word) {
	var operands []word
	inPlace := false
	for _, w := range words[1:] {
		if !strings.HasPrefix(w.text, "-") {
			operands = append(operands, w)
		}
		inPlace = inPlace || strings.HasPrefix(w.text, "-i") || w.text == "--in-place"
	}
	switch name := path.Base(words[0].text); {
	case name == "tee":
		for _, w := range operands {
			x.write(p, w, p.input, slices.ContainsFunc(words, func(w word) bool { return among(w.text, "-a --append") }))
		}
	case among(name, "sed yq") && inPlace && len(operands) > 1:
		for _, w := range operands[1:] {
			x.write(p, w, "", false)
		}
	case among(name, "cp mv ln install") && len(operands) > 1 && !slices.Contains(textsOf(words), "-d"):
		x.copy(p, operands[:len(operands)-1], last(operands))
	case among(name, "curl wget"):
		if i := slices.IndexFunc(words, func(w word) bool { return among(w.text, "-o -O --output") }); i > 0 && i+1 < len(words) {
			x.write(p, words[i+1], "", false)
		}
	}
	if among(path.Base(words[0].text), "sed yq kubectl systemctl trap") && x.signs.setting.MatchString(joined(words)) {
		x.addUnevaluated(notUnderstood, words[0].at, commandName(words[0])+" writes a setting for "+x.report.System+"; pass the resulting file as an argument")
	}
}

// copy records a file copy. The target may be a file or a directory, so both cases are recorded.
func (x *audit) copy(p *process, sources []word, target word) {
	for _, source := range sources {
		m := mount{state: generated}
		if name, ok := x.locate(p, source); ok {
			m = mount{outside: name}
		}
		if m.inside = p.path(target.text); path.Ext(m.inside) != "" && path.Ext(m.inside) != ".d" || path.Base(m.inside) == path.Base(source.text) || m.state == generated && path.Ext(source.text) == "" {
			p.view.add(m)
		}
		m.inside = path.Join(m.inside, path.Base(source.text))
		p.view.add(m)
	}
}

// write records that a command writes to a path. content is the name of an embedded file, or is
// empty if the written text is unknown.
func (x *audit) write(p *process, target word, content string, appends bool) {
	if strings.HasPrefix(target.text, "/dev/") {
		return
	}
	m := mount{inside: p.path(target.text), state: generated}
	if _, inside := x.embedded[content]; !inside && content != "" && !appends {
		m.outside, m.state = content, mounted // a copy of a file
	} else if inside {
		x.used[content] = true // the file is checked under the target's name
		name := x.embed(target.text, word{string(x.contents[content]), location{content, 1}})
		if x.enqueueEmbedded(name); !appends && !mayBeEmpty(string(x.contents[name])) {
			m.outside, m.state = name, mounted
		}
	}
	p.view.add(m)
}

package doctor

import (
	"encoding/json"
	"slices"
	"strings"
)

// runSwitches lists the long options of `docker run` and similar commands that take no value.
const runSwitches = `--rm --detach --interactive --tty --privileged --init --read-only --publish-all --no-healthcheck --quiet
	--oom-kill-disable --sig-proxy --disable-content-trust --replace --rmi --no-hosts --read-only-tmpfs --http-proxy --tls-verify --env-host`

// runtime traces a docker, podman or nerdctl command.
func (x *audit) runtime(p *process, name string, args []word) {
	whole := slices.Concat(wordsAt(p.at, name), args)
	if len(args) > 0 && name == "docker" && among(args[0].text, "daemon -d --daemon") { // legacy syntax that predates dockerd
		x.launch(p, slices.Concat(wordsAt(args[0].at, "dockerd"), args[1:]))
		return
	}
	if strings.HasSuffix(name, "-compose") {
		x.composeCommand(p, whole[0], args)
		return
	}
	for len(args) > 0 && (strings.HasPrefix(args[0].text, "-") || args[0].text == "container") {
		if among(args[0].text, "-H --host -c --context --config -l --log-level -n --namespace") && len(args) > 1 {
			args = args[1:]
		}
		args = args[1:]
	}
	switch {
	case len(args) == 0:
	case among(args[0].text, "run create"):
		x.runContainer(p, whole, args[1:])
	case args[0].text == "compose":
		x.composeCommand(p, whole[0], args[1:])
	case args[0].text == "start":
		x.unknownCommands = append(x.unknownCommands, word{"the container that " + name + " starts", args[0].at})
	case among(args[0].text, "service exec") || unresolved(args[0].text):
		if x.signs.setting.MatchString(joined(args)) {
			x.opaque(p, whole)
		}
	}
}

// composeCommand checks the files that `docker compose up` uses.
func (x *audit) composeCommand(p *process, command word, args []word) {
	if !slices.ContainsFunc(args, func(w word) bool { return among(w.text, "up start run") }) {
		return
	}
	var files []word
	for i, w := range args {
		if file, ok := strings.CutPrefix(w.text, "--file="); ok {
			files = append(files, word{file, w.at})
		} else if i > 0 && among(args[i-1].text, "-f --file") {
			files = append(files, w)
		}
	}
	found := false
	for _, ref := range append(files, wordsAt(command.at, strings.Fields(composeNames)...)...) {
		if found && !slices.Contains(files, ref) {
			break
		}
		name, ok := x.locate(p, ref)
		if found = found || ok; ok && x.addInput(name) {
			x.parents[name] = command.at.file
			if data, ok := x.open(name); ok {
				x.file(name, data, false)
			}
		}
		if !ok && slices.Contains(files, ref) {
			x.unknownCommands = append(x.unknownCommands, word{"the Compose file " + ref.text, ref.at})
		}
	}
	if !found && len(files) == 0 {
		x.unknownCommands = append(x.unknownCommands, word{"the Compose file used by " + command.text, command.at})
	}
}

// runOption returns the first option of `docker run` with its value, and the remaining arguments.
func runOption(args []word) (option string, value word, rest []word) {
	text, rest := args[0].text, args[1:]
	value.at = args[0].at
	hasValue := false
	if strings.HasPrefix(text, "--") {
		option, value.text, hasValue = strings.Cut(text, "=")
		hasValue = hasValue || among(option, runSwitches)
	} else if letters := strings.TrimLeft(text[1:], "ditPq"); letters == "" {
		return text, value, rest
	} else {
		option, value.text, hasValue = "-"+letters[:1], strings.TrimPrefix(letters[1:], "="), len(letters) > 1
	}
	if !hasValue && len(rest) > 0 {
		value, rest = rest[0], rest[1:]
	}
	return option, value, rest
}

// runContainer traces `docker run`.
func (x *audit) runContainer(host *process, whole, args []word) {
	p := newProcess(host.at, &view{inside: true})
	p.depth = host.depth
	var c container
	var variables []word // these override environment files, regardless of argument order
	for len(args) > 0 {
		if text := args[0].text; mayBeEmpty(text) && len(args) > 1 && (holdsOptions.MatchString(text) || among(args[1].text, "-e -v -p -d --env --name --rm") || x.hasImage(args[1:])) {
			p.addGap(notResolved, variableName(text))
			args = args[1:]
			continue
		} else if !strings.HasPrefix(text, "-") {
			break
		}
		var option string
		var value word
		switch option, value, args = runOption(args); option {
		case "-e", "--env":
			variables = append(variables, value)
		case "--env-file":
			probe := host.child()
			probe.unknownEnvSources = nil
			all := x.definitions(probe, value)
			for _, source := range probe.unknownEnvSources {
				p.addUnknownEnvSource(source)
			}
			for _, d := range all {
				if p.set(d.name, d.value); d.bare {
					passVariable(p, host, word{d.name, d.value.at})
				}
			}
		case "--env-host", "--secret":
			p.addUnknownEnvSource(option)
		case "-v", "--volume":
			x.volume(p.view, host, value)
		case "--mount":
			fields := map[string]string{}
			for field := range strings.SplitSeq(value.text, ",") {
				key, text, _ := strings.Cut(field, "=")
				fields[key] = text
			}
			x.volume(p.view, host, word{fields["source"] + fields["src"] + ":" + fields["target"] + fields["dst"] + fields["destination"], value.at})
		case "--volumes-from":
			p.view.add(mount{inside: "/"})
		case "--entrypoint":
			var list []string
			if json.Unmarshal([]byte(value.text), &list) != nil {
				list = strings.Fields(value.text)
			}
			c.entrypoint, c.replaced = wordsAt(value.at, list...), true
		case "--name":
			c.name = value.text
		case "-w", "--workdir":
			p.dir = value.text
		}
	}
	for _, w := range variables {
		if name, _, ok := strings.Cut(w.text, "="); unresolved(name) {
			p.addUnknownEnvSource(variableName(name))
		} else if p.assign(w); !ok {
			passVariable(p, host, w)
		}
	}
	for _, g := range host.missing {
		p.addGap(g.finding, g.text)
	}
	before := x.outcomes
	if len(args) > 0 {
		c.image, c.command = args[0].text, args[1:]
		x.startContainer(p, c)
	}
	if x.outcomes == before && p.image.entrypoint == nil && x.hasImage(whole) {
		x.unknownCommand(host, whole[0]) // an unknown option may have obscured the image argument
	}
}

// hasImage reports whether args contains a known image of the system, qualified by a registry or
// tag.
func (x *audit) hasImage(args []word) bool {
	return slices.ContainsFunc(args, func(w word) bool {
		m := imageOf(w.text, nil)
		return m.known && strings.ContainsAny(w.text, ":/") && !strings.HasPrefix(w.text, "/") && !strings.Contains(w.text, "://") && x.mentions(m.name+":"+m.tag)
	})
}

// passVariable passes an environment variable from the host process to a container.
func passVariable(p, host *process, name word) {
	value, set := host.lookup(name.text)
	if !set {
		value = word{unknown(name.text), name.at}
	}
	p.set(name.text, value)
}

// volume adds a SOURCE:TARGET:OPTIONS mount to a view. The contents of named volumes are
// unavailable.
func (x *audit) volume(into *view, host *process, spec word) {
	parts := strings.Split(spec.text, ":")
	if len(parts) > 2 && len(parts[0]) == 1 && parts[0] != "." { // Windows drive letter
		parts = append([]string{unknown("drive")}, parts[2:]...)
	}
	switch {
	case len(parts) == 1 && unresolved(spec.text):
		into.add(mount{inside: "/"})
	case len(parts) == 1:
	case strings.ContainsAny(parts[0], "./"):
		x.bind(into, host, word{parts[0], spec.at}, parts[1])
	default:
		into.add(mount{inside: parts[1]})
	}
}

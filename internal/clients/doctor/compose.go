package doctor

import (
	"cmp"
	"fmt"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"holdfast.dev/holdfast/internal/base/userfile"
)

// composeNames lists the files that Compose reads by default.
const composeNames = "compose.yaml compose.yml docker-compose.yaml docker-compose.yml"

// composeFile is a Compose file or a single service in it.
type composeFile struct {
	name string
	node *yaml.Node
}

func isCompose(doc *yaml.Node) bool {
	if in(doc, "kind") != nil {
		return false
	}
	includes := itemsOf(in(doc, "include")) != nil
	for key := range pairs(doc) {
		includes = includes && among(key.Value, "include name version services networks volumes configs secrets")
	}
	if includes {
		return true
	}
	for _, service := range pairs(servicesOf(doc)) {
		for _, key := range []string{"image", "build", "extends", "command", "entrypoint", "environment", "env_file", "volumes", "ports"} {
			if in(service, key) != nil && (in(doc, "services") != nil || key == "image" && textOf(in(service, key)) != "") {
				return true
			}
		}
	}
	return false
}

// servicesOf returns the services in a Compose file. In format version 1, services are defined at
// the top level.
func servicesOf(doc *yaml.Node) *yaml.Node {
	if services := in(doc, "services"); services != nil {
		return services
	}
	for _, service := range pairs(doc) {
		if in(service, "script") != nil || textOf(in(service, "image")) == "" && in(service, "build") == nil && in(service, "extends") == nil {
			return nil
		}
	}
	return doc
}

// project is a Compose file together with the variables from its .env file.
type project struct {
	x      *audit
	file   composeFile
	values *process // nil if the file format does not support interpolation
}

// compose checks the services in a Compose file, after applying its override file.
func (x *audit) compose(f composeFile) {
	j := project{x, f, x.hostProcess(location{f.name, 1})}
	if dotEnv := filepath.Join(filepath.Dir(x.onDisk(j.values.at).file), ".env"); x.regular(dotEnv) {
		j.readVariables(j.values, word{".env", j.values.at})
		x.sourced = nil // the .env file is shared by all services
	}
	var override composeFile
	if base := filepath.Base(f.name); among(base, composeNames) {
		for _, ext := range []string{".yml", ".yaml"} {
			if name := strings.TrimSuffix(f.name, filepath.Ext(base)) + ".override" + ext; x.regular(name) {
				override, _ = j.load(word{filepath.Base(name), j.values.at})
				x.used[name] = true
			}
		}
	}
	for _, item := range listOf(in(f.node, "include")) {
		if in(item, "env_file") != nil || len(listOf(in(item, "path"))) > 1 {
			x.addUnevaluated(notUnderstood, location{f.name, item.Line}, "an include with several files or its own variables is not supported; pass the output of `docker compose config` instead")
		}
		for _, ref := range listOf(cmp.Or(in(item, "path"), item)) {
			if other, ok := j.load(j.word(f.name, ref)); ok {
				x.parents[other.name] = f.name
				if x.addInput(other.name) {
					x.file(other.name, x.contents[other.name], false)
				}
			}
		}
	}
	for key, n := range pairs(servicesOf(f.node)) {
		layers := j.layers(composeFile{f.name, n}, f, 0)
		if more := in(servicesOf(override.node), key.Value); more != nil {
			layers = append(layers, j.layers(composeFile{override.name, more}, override, 0)...)
		}
		j.service(key.Value, j.withBase(key.Value, layers))
	}
	for key, n := range pairs(servicesOf(override.node)) {
		if in(servicesOf(f.node), key.Value) == nil {
			j.service(key.Value, j.layers(composeFile{override.name, n}, override, 0))
		}
	}
}

// withBase merges a service that has no image with the service of the same name from another
// Compose file in the same directory, as `docker compose -f BASE -f THIS` does.
func (j project) withBase(name string, layers []composeFile) []composeFile {
	complete := func(l composeFile) bool { return in(l.node, "image") != nil || in(l.node, "build") != nil }
	if slices.ContainsFunc(layers, complete) {
		return layers
	}
	for _, other := range j.x.composed {
		if n := in(servicesOf(other.node), name); n != nil && other.name != j.file.name && filepath.Dir(other.name) == filepath.Dir(j.file.name) {
			if base := j.layers(composeFile{other.name, n}, other, 0); slices.ContainsFunc(base, complete) {
				return append(base, layers...)
			}
		}
	}
	return layers
}

// load reads a referenced Compose file.
func (j project) load(ref word) (composeFile, bool) {
	name, ok := j.x.locate(j.x.hostProcess(ref.at), ref)
	if !ok {
		j.x.addUnevaluated(notRead, ref.at, "some services are defined in "+ref.text+"; pass that file as an argument too")
		return composeFile{}, false
	}
	if data, ok := j.x.open(name); ok {
		if docs, ok := j.x.documentsOf(name, data); ok && len(docs) > 0 {
			return composeFile{name, docs[0]}, true
		}
	}
	return composeFile{}, false
}

// layers returns the services that a service extends, followed by the service itself.
func (j project) layers(service, file composeFile, depth int) []composeFile {
	extends := in(service.node, "extends")
	if extends == nil {
		return []composeFile{service}
	}
	ok := true
	if ref := in(extends, "file"); ref != nil {
		file, ok = j.load(j.word(service.name, ref))
	}
	base := in(servicesOf(file.node), j.word(service.name, cmp.Or(in(extends, "service"), extends)).text)
	if base == nil || depth > maxDepth {
		if ok {
			j.x.addUnevaluated(notRead, location{service.name, extends.Line}, "the extended service does not exist, or extends itself")
		}
		return []composeFile{service}
	}
	j.x.markContributed(file.name)
	return append(j.layers(composeFile{file.name, base}, file, depth+1), service)
}

// word returns a scalar with its variables expanded.
func (j project) word(file string, n *yaml.Node) word {
	w := wordOf(file, n)
	if j.values == nil {
		w.text = workflowExpression.ReplaceAllString(w.text, supplied("…"))
		return w
	}
	w.text = interpolate(w.text, true, func(name string) (word, bool) {
		if _, set := j.values.env[name]; !set && name == "PWD" {
			return word{text: "."}, true
		}
		return j.values.lookup(name)
	})
	j.x.spend(len(w.text)/8, w.at)
	return w
}

// readVariables applies an environment file. Values may reference variables defined earlier.
func (j project) readVariables(p *process, ref word) {
	probe := j.x.hostProcess(ref.at)
	all := j.x.definitions(probe, ref)
	for _, source := range probe.unknownEnvSources {
		p.addUnknownEnvSource(source)
	}
	for _, d := range all {
		if d.bare {
			j.pass(p, word{d.name, d.value.at})
			continue
		}
		if !d.literal && j.values != nil {
			d.value.text = interpolate(d.value.text, true, func(name string) (word, bool) {
				if w, ok := j.values.env[name]; ok {
					return w, true
				}
				w, ok := p.env[name]
				return w, ok
			})
		}
		if j.x.spend(len(d.value.text)/8, ref.at) {
			p.set(d.name, d.value)
		}
	}
}

// pass sets a variable whose value is inherited from the environment of Compose.
func (j project) pass(p *process, name word) {
	if j.values == nil {
		p.set(name.text, word{unknown(name.text), name.at})
		return
	}
	passVariable(p, j.values, name)
}

// variables applies environment variables given as a mapping, a list of NAME=VALUE strings, or a
// list of objects with name and value fields.
func (j project) variables(p *process, file string, n *yaml.Node) {
	for k, v := range pairs(n) {
		if at := (location{file, k.Line}); userfile.IsNull(v) {
			j.pass(p, word{k.Value, at})
		} else {
			p.set(k.Value, word{j.word(file, cmp.Or(in(v, "value"), v)).text, at})
		}
	}
	for _, item := range itemsOf(n) {
		w := j.word(file, item)
		name, _, hasValue := strings.Cut(w.text, "=")
		switch {
		case in(item, "name") != nil && in(item, "value") != nil:
			p.set(textOf(in(item, "name")), j.word(file, in(item, "value")))
		case in(item, "name") != nil:
			p.set(textOf(in(item, "name")), word{supplied(textOf(in(item, "name"))), w.at})
		case item.Kind != yaml.ScalarNode || unresolved(name):
			p.addUnknownEnvSource(fmt.Sprintf("the variable on line %d", item.Line))
		case hasValue:
			p.assign(w)
		default:
			j.pass(p, w)
		}
	}
	if textOf(n) != "" {
		p.addUnknownEnvSource(fmt.Sprintf("the variables on line %d", n.Line))
	}
}

// commandOf splits a command that is written as a single string.
func commandOf(text word) []word {
	p := &joinedText{}
	if strings.ContainsAny(text.text, `"'`) { // preserve newlines in a quoted script
		p.add(strings.ReplaceAll(text.text, "\\\n", ""), text.at)
		return p.words()
	}
	for line := range strings.SplitSeq(text.text, "\n") {
		p.add(strings.TrimSuffix(strings.TrimSpace(line), `\`), text.at)
		text.at.line++
	}
	return p.words()
}

func (j project) command(file string, n *yaml.Node) (out []word) {
	if n.Kind == yaml.ScalarNode {
		return commandOf(j.word(file, n))
	}
	for _, item := range n.Content {
		w := j.word(file, item)
		if item.Kind != yaml.ScalarNode {
			w.text = unknown("…")
		}
		out = append(out, w)
	}
	return out
}

// values returns the values of a key across the layers of a service, starting at the last layer
// that resets it.
func values(layers []composeFile, keys ...string) (all []composeFile) {
	for _, l := range layers {
		for _, key := range keys {
			n := in(l.node, key)
			if n != nil && among(n.Tag, "!reset !override") {
				all = nil
			}
			if !userfile.IsNull(n) && n.Tag != "!reset" {
				all = append(all, composeFile{l.name, n})
			}
		}
	}
	return all
}

// service checks the container of a service. Later layers override earlier layers.
func (j project) service(name string, layers []composeFile) {
	top := layers[len(layers)-1]
	p := newProcess(location{top.name, top.node.Line}, &view{inside: true})
	var c container
	for _, v := range values(layers, "image") {
		c.image = j.word(v.name, v.node).text
	}
	if builds := values(layers, "build"); len(builds) > 0 {
		c = j.built(p, builds[len(builds)-1])
	}
	c.name = name
	for _, v := range values(layers, "env_file") {
		for _, item := range listOf(v.node) {
			j.readVariables(p, j.word(v.name, cmp.Or(in(item, "path"), item)))
		}
	}
	for _, v := range values(layers, "environment", "env", "variables") {
		j.variables(p, v.name, v.node)
	}
	for _, v := range values(layers, "entrypoint") {
		c.entrypoint, c.command, c.replaced = j.command(v.name, v.node), nil, true
	}
	for _, v := range values(layers, "command") {
		c.command = j.command(v.name, v.node)
	}
	for _, v := range values(layers, "args") {
		c.command = append(c.command, j.command(v.name, v.node)...)
	}
	for _, v := range values(layers, "working_dir") {
		p.dir = j.word(v.name, v.node).text
	}
	j.mounts(p, layers)
	if j.values != nil {
		for _, g := range j.values.missing {
			p.addGap(g.finding, g.text)
		}
	}
	before := j.x.outcomes
	if j.x.startContainer(p, c); p.related || j.x.outcomes > before {
		for _, v := range values(layers, "post_start") {
			j.x.addUnevaluated(notUnderstood, location{v.name, v.node.Line}, "this post_start hook may start or reconfigure "+j.x.report.System+"; check the running server with --endpoints")
		}
	}
	for _, l := range layers {
		for key, n := range pairs(l.node) {
			if !among(key.Value, serviceKeys) {
				(&walker{x: j.x, name: l.name}).node(key.Value, n)
			}
		}
	}
}

// serviceKeys lists the service keys that doctor evaluates or that cannot start a program.
const serviceKeys = `image name build extends env_file environment env variables entrypoint command args working_dir
	volumes configs secrets healthcheck depends_on networks container_name`

// built returns the container that a service's Dockerfile defines. If the Dockerfile is
// unavailable, the container is unknown.
func (j project) built(p *process, build composeFile) container {
	context := j.word(build.name, cmp.Or(in(build.node, "context"), build.node))
	file := word{cmp.Or(j.word(build.name, in(build.node, "dockerfile")).text, "Dockerfile"), context.at}
	name := j.x.resolveHostPath(path.Join(context.text, file.text), context.at)
	if inline := in(build.node, "dockerfile_inline"); inline != nil {
		name = j.x.embed("Dockerfile", j.word(build.name, inline))
	}
	data, err := j.x.content(name)
	if err != nil || in(build.node, "target") != nil {
		return container{}
	}
	j.x.used[name] = true
	arguments := newProcess(p.at, p.view)
	j.variables(arguments, build.name, in(build.node, "args"))
	c, _ := j.x.build(p, name, data, j.x.resolveHostPath(context.text, context.at), arguments.env)
	return c
}

func (j project) mounts(p *process, layers []composeFile) {
	host := j.x.hostProcess(p.at)
	if len(values(layers, "volumes_from")) > 0 {
		p.view.add(mount{inside: "/"})
	}
	for _, v := range values(layers, "volumes") {
		for _, item := range itemsOf(v.node) {
			spec := j.word(v.name, item)
			if item.Kind == yaml.MappingNode {
				spec.text = j.word(v.name, in(item, "source")).text + ":" + j.word(v.name, in(item, "target")).text
				if textOf(in(item, "type")) == "bind" && !strings.ContainsAny(spec.text[:1], "./") {
					spec.text = "./" + spec.text
				}
			}
			j.x.volume(p.view, host, spec)
		}
	}
	for _, kind := range [][2]string{{"configs", "/"}, {"secrets", "/run/secrets"}} {
		for _, v := range values(layers, kind[0]) {
			for _, item := range itemsOf(v.node) {
				source := textOf(cmp.Or(in(item, "source"), item))
				target := cmp.Or(j.word(v.name, in(item, "target")).text, source)
				if !path.IsAbs(target) {
					target = path.Join(kind[1], target)
				}
				switch declared := in(j.file.node, kind[0], source); {
				case in(declared, "file") != nil:
					j.x.bind(p.view, host, j.word(j.file.name, in(declared, "file")), target)
				case in(declared, "content") != nil:
					p.view.add(mount{inside: target, outside: j.x.embed(target, j.word(j.file.name, in(declared, "content")))})
				default:
					p.view.add(mount{inside: target})
				}
			}
		}
	}
}

// looseContainer checks a mapping that has an image or a command in a format other than Compose,
// such as a workflow service or an Ansible task.
func (x *audit) looseContainer(file, key string, n *yaml.Node) {
	j := project{x: x, file: composeFile{name: file}}
	if options := j.word(file, in(n, "options")); strings.Contains(options.text, "--entrypoint") && x.mentions(textOf(in(n, "image"))) {
		x.addUnevaluated(notUnderstood, options.at, "doctor does not evaluate the options of this container")
	}
	j.service(key, []composeFile{{file, n}})
}

// ciService checks a GitLab CI service, which inherits the global variables and the job's
// variables.
func (x *audit) ciService(file string, service *yaml.Node, variables ...*yaml.Node) {
	var layers []composeFile
	with := func(key string, value *yaml.Node) {
		if value != nil {
			layers = append(layers, composeFile{file, &yaml.Node{Kind: yaml.MappingNode, Line: service.Line, Content: []*yaml.Node{{Value: key}, value}}})
		}
	}
	for _, n := range variables {
		with("variables", n)
	}
	with("image", cmp.Or(in(service, "name"), service))
	project{x: x, file: composeFile{name: file}}.service("", append(layers, composeFile{file, service}))
}

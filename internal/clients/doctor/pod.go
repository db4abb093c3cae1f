package doctor

import (
	"cmp"
	"encoding/base64"
	"maps"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"holdfast.dev/holdfast/internal/base/userfile"
)

// object is a ConfigMap or a Secret.
type object struct {
	file, namespace string
	node            *yaml.Node
	keys            map[string]string // embedded file for each key
}

func isData(n *yaml.Node) bool {
	return among(textOf(in(n, "kind")), "ConfigMap Secret") && in(n, "metadata") != nil
}

func objectKey(n *yaml.Node) string {
	return textOf(in(n, "kind")) + " " + textOf(in(n, "metadata", "name"))
}

// register makes the ConfigMaps and Secrets in a document available to the pods in all files.
func (x *audit) register(name string, doc *yaml.Node) {
	for _, item := range itemsOf(cmp.Or(in(doc, "items"), in(doc, "objects"))) {
		x.register(name, item)
	}
	if !isData(doc) {
		return
	}
	o := object{name, textOf(in(doc, "metadata", "namespace")), doc, map[string]string{}}
	for _, section := range []string{"data", "binaryData", "stringData"} {
		for k, v := range pairs(in(doc, section)) {
			value := wordOf(name, v)
			if section == "binaryData" || section == "data" && textOf(in(doc, "kind")) == "Secret" {
				data, err := base64.StdEncoding.DecodeString(value.text)
				if value.text = string(data); err != nil {
					value.text = supplied(k.Value)
				}
			}
			o.keys[k.Value] = x.embed(k.Value, value)
		}
	}
	x.objects[objectKey(doc)] = append(x.objects[objectKey(doc)], o)
}

// unusedData checks the values of a ConfigMap or Secret that no pod in the input uses.
func (x *audit) unusedData(name string, n *yaml.Node) {
	all := x.objects[objectKey(n)]
	i := slices.IndexFunc(all, func(o object) bool { return o.node == n })
	if i < 0 { // the object is nested in a resource of another kind
		x.register(name, n)
		all, i = x.objects[objectKey(n)], len(all)
	}
	for _, key := range sortedKeys(all[i].keys) {
		file := all[i].keys[key]
		switch text := string(x.contents[file]); {
		case x.signs.setting.MatchString(text) || shebang.MatchString(text):
			x.enqueueEmbedded(file)
		case x.signs.setting.MatchString(key + "=" + text):
			x.enqueue(rankLast, file, func() { x.addUnevaluated(notUnderstood, location{file, 1}, x.straySetting()) })
		}
	}
}

// pod is a pod specification.
type pod struct {
	x               *audit
	file, namespace string
	spec            *yaml.Node
}

// object returns the keys of a ConfigMap or Secret. If several objects match, objects in the same
// file take precedence, followed by objects in the same directory.
func (d pod) object(kind string, name *yaml.Node) (keys map[string]string, ok bool) {
	for _, near := range []func(string) bool{
		func(file string) bool { return file == d.file },
		func(file string) bool { return filepath.Dir(file) == filepath.Dir(d.file) },
		func(string) bool { return true },
	} {
		found := slices.DeleteFunc(slices.Clone(d.x.objects[kind+" "+textOf(name)]), func(o object) bool {
			return !near(o.file) || o.namespace != d.namespace && o.namespace != "" && d.namespace != ""
		})
		if len(found) > 0 {
			return found[0].keys, len(found) == 1
		}
	}
	return nil, false
}

// pod checks the containers in a pod.
func (x *audit) pod(name, namespace string, spec *yaml.Node) {
	d := pod{x, name, namespace, spec}
	for _, n := range slices.Concat(itemsOf(in(spec, "initContainers")), itemsOf(in(spec, "containers")), itemsOf(in(spec, "ephemeralContainers"))) {
		p := newProcess(location{name, n.Line}, &view{inside: true})
		p.dir = textOf(in(n, "workingDir"))
		taken := d.variables(p, n)
		d.mounts(p, n)
		c := container{name: textOf(in(n, "name")), image: textOf(in(n, "image"))}
		c.entrypoint, c.command = d.words(p, in(n, "command")), d.words(p, in(n, "args"))
		c.replaced = len(c.entrypoint) > 0
		before, hook := x.outcomes, p.child()
		if x.startContainer(p, c); x.outcomes > before {
			for _, file := range taken {
				x.used[file] = true
			}
		}
		hook.related = p.related || x.outcomes > before
		d.postStart(hook, in(n, "lifecycle", "postStart", "exec", "command"))
	}
}

// postStart traces a container's postStart hook. The hook runs concurrently with the container's
// program, so its effect on that program cannot be determined.
func (d pod) postStart(p *process, command *yaml.Node) {
	var words []word
	for _, item := range listOf(command) { // Kubernetes does not expand $(NAME) here
		words = append(words, wordOf(d.file, item))
	}
	if len(words) == 0 {
		return
	}
	if p.at = words[0].at; p.related {
		d.x.addUnevaluated(notUnderstood, p.at, "this postStart hook may start or reconfigure "+d.x.report.System+"; check the running server with --endpoints")
	}
	d.x.launch(p, words)
}

var podReference = regexp.MustCompile(`\$\$|\$\([A-Za-z_][\w.-]*\)`)

// expand expands $(NAME) references. An undefined reference is left as is, because it may be a
// shell command substitution.
func (d pod) expand(p *process, w word) word {
	size := 0
	w.text = podReference.ReplaceAllStringFunc(w.text, func(ref string) string {
		if ref == "$$" {
			return "$"
		}
		name := ref[2 : len(ref)-1]
		if _, set := p.env[name]; !set && name == strings.ToLower(name) {
			return ref
		}
		value, set := p.lookup(name)
		if size += len(value.text); !set || size > maxValue {
			return unknown(name)
		}
		return value.text
	})
	return w
}

func (d pod) words(p *process, n *yaml.Node) (out []word) {
	if n != nil && n.Kind == yaml.ScalarNode {
		return commandOf(wordOf(d.file, n))
	}
	for _, item := range itemsOf(n) {
		w := d.expand(p, wordOf(d.file, item))
		if item.Kind != yaml.ScalarNode {
			w.text = unknown("…")
		}
		out = append(out, w)
	}
	return out
}

// variables sets a container's environment variables, and returns the embedded files that they come
// from.
func (d pod) variables(p *process, n *yaml.Node) (taken []string) {
	take := func(name, file string) {
		p.set(name, word{string(d.x.contents[file]), location{file, 1}})
		taken = append(taken, file)
	}
	for _, source := range itemsOf(in(n, "envFrom")) {
		kind, name := "ConfigMap", in(source, "configMapRef", "name")
		if name == nil {
			kind, name = "Secret", in(source, "secretRef", "name")
		}
		keys, ok := d.object(kind, name)
		if !ok || !d.x.spend(len(keys), p.at) {
			p.addUnknownEnvSource("the " + kind + " " + textOf(name))
			continue
		}
		for key, file := range keys {
			take(textOf(in(source, "prefix"))+key, file)
		}
	}
	for _, e := range itemsOf(in(n, "env")) {
		name, from := textOf(in(e, "name")), in(e, "valueFrom")
		at := location{d.file, e.Line}
		if userfile.IsNull(from) {
			p.set(name, word{d.expand(p, wordOf(d.file, in(e, "value"))).text, at})
			continue
		}
		kind, ref := "ConfigMap", in(from, "configMapKeyRef")
		if ref == nil {
			kind, ref = "Secret", in(from, "secretKeyRef")
		}
		if keys, ok := d.object(kind, in(ref, "name")); ok && keys[textOf(in(ref, "key"))] != "" {
			take(name, keys[textOf(in(ref, "key"))])
		} else if textOf(in(ref, "optional")) == "true" {
			p.set(name, word{unknown(name), at})
		} else {
			p.set(name, word{supplied(name), at})
		}
	}
	return taken
}

// mounts adds the volumes of a container to its view.
func (d pod) mounts(p *process, n *yaml.Node) {
	host := d.x.hostProcess(p.at)
	volumes := itemsOf(in(d.spec, "volumes"))
	for _, m := range itemsOf(in(n, "volumeMounts")) {
		if !d.x.spend(len(volumes), p.at) {
			return
		}
		var volume *yaml.Node
		if i := slices.IndexFunc(volumes, func(v *yaml.Node) bool { return textOf(in(v, "name")) == textOf(in(m, "name")) }); i >= 0 && in(m, "subPathExpr") == nil {
			volume = volumes[i]
		}
		target, sub := textOf(in(m, "mountPath")), textOf(in(m, "subPath"))
		if source := wordOf(d.file, in(volume, "hostPath", "path")); source.text != "" {
			d.x.bind(p.view, host, word{path.Join(source.text, sub), source.at}, target)
			continue
		}
		files, complete := d.projected(volume)
		switch {
		case sub != "":
			p.view.add(mount{inside: target, outside: files[sub]})
			continue
		case complete:
			p.view.add(mount{inside: target, state: emptied})
		default:
			p.view.add(mount{inside: target})
		}
		for _, name := range sortedKeys(files) {
			p.view.add(mount{inside: path.Join(target, name), outside: files[name]})
		}
	}
}

// projected returns the files in a volume made up of ConfigMaps and Secrets, and reports whether
// the list is complete.
func (d pod) projected(volume *yaml.Node) (files map[string]string, complete bool) {
	files, complete = map[string]string{}, true
	sources := itemsOf(in(volume, "projected", "sources"))
	if sources == nil {
		sources = []*yaml.Node{volume}
	}
	for _, source := range sources {
		kind, ref := "ConfigMap", in(source, "configMap")
		if ref == nil {
			kind, ref = "Secret", in(source, "secret")
		}
		keys, ok := d.object(kind, cmp.Or(in(ref, "secretName"), in(ref, "name")))
		if !ok || !d.x.spend(len(keys), location{d.file, d.spec.Line}) {
			complete = false
			continue
		}
		if itemsOf(in(ref, "items")) == nil {
			maps.Copy(files, keys)
		}
		for _, item := range itemsOf(in(ref, "items")) {
			files[textOf(in(item, "path"))] = keys[textOf(in(item, "key"))]
		}
	}
	return files, complete
}

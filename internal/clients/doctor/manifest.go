package doctor

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"iter"
	"path"
	"path/filepath"
	"regexp"
	"strings"

	"go.yaml.in/yaml/v4"

	"holdfast.dev/holdfast/internal/base/userfile"
)

var (
	// templateSyntax matches unrendered template syntax.
	templateSyntax = regexp.MustCompile(`\{\{|\{%|<%|%\{`)
	// runtimeTemplate matches templates that programs expand at run time: Consul address templates
	// and Docker output and log formats.
	runtimeTemplate = regexp.MustCompile(`\{\{-? *\(?Get(Private|Public|Interface|All|Default)\w*[^}]*\}\}|(--format|inspect.* -f|tag)[= ]*\\?["']?[^{]{0,20}(\{\{[^}]*\}\}[^{ ]*)+`)
	// nonStartExecLine matches the Exec lines in a unit that do not start the program.
	nonStartExecLine = regexp.MustCompile(`^Exec(Stop|StopPost|Reload|Condition)[ \t]*=`)
)

func isTemplate(text string) bool {
	return templateSyntax.MatchString(text) && templateSyntax.MatchString(runtimeTemplate.ReplaceAllString(text, ""))
}

// template returns the number of the first line that contains template syntax, or 0 if there is
// none.
func template(data []byte) int {
	number := 0
	for line := range bytes.Lines(data) {
		number++
		if line = bytes.TrimSpace(line); !isComment(line) && !nonStartExecLine.Match(line) && !bytes.Contains(line, []byte("curl ")) && isTemplate(string(line)) {
			return number
		}
	}
	return 0
}

// rendered reports whether a file is free of template syntax. Otherwise rendered adds a finding for
// the first line that contains template syntax.
func (x *audit) rendered(name string, data []byte) bool {
	line := template(data)
	if line > 0 {
		x.addUnevaluated(notResolved, location{name, line}, notRendered)
	}
	return line == 0
}

const notRendered = "this is a template ({{ … }}); render it first, for example with `helm template`, and pass the result"

// documents parses YAML or JSON documents, and resolves aliases and merge keys.
func documents(data []byte) ([]*yaml.Node, error) {
	docs, err := userfile.ForeignYAML(data)
	done := map[*yaml.Node]bool{}
	var resolve func(n *yaml.Node) *yaml.Node
	resolve = func(n *yaml.Node) *yaml.Node {
		if n.Kind == yaml.AliasNode {
			n = n.Alias
		}
		if done[n] || err != nil {
			return n
		}
		if n.Kind == yaml.MappingNode {
			var entries []userfile.Entry
			entries, err = userfile.Entries(n)
			n.Content = nil
			for _, e := range entries {
				n.Content = append(n.Content, e.Key, e.Value)
			}
		}
		if n.Anchor != "" {
			done[n] = true
		}
		for i, child := range n.Content {
			n.Content[i] = resolve(child)
		}
		return n
	}
	for i, doc := range docs {
		docs[i] = resolve(doc)
	}
	return docs, err
}

// documentsOf returns the documents in a file, or adds a finding if the file cannot be parsed.
func (x *audit) documentsOf(name string, data []byte) ([]*yaml.Node, bool) {
	if docs, ok := x.parsed[name]; ok {
		return docs, true
	}
	docs, err := documents(data)
	if err == nil {
		x.parsed[name] = docs
	} else if x.rendered(name, data) {
		if _, invalid := userfile.CheckJSON(data); invalid != nil && strings.EqualFold(filepath.Ext(name), ".json") {
			err = invalid
		}
		text := err.Error()
		if bytes.Contains(data, []byte("```")) {
			text = "remove the ``` code fence lines: " + text
		}
		x.addUnevaluated(notRead, location{file: name}, text)
	}
	return docs, err == nil
}

// in returns the node at a path of keys, or nil if it does not exist.
func in(n *yaml.Node, keys ...string) *yaml.Node {
	for _, key := range keys {
		var next *yaml.Node
		for k, v := range pairs(n) {
			if k.Value == key {
				next = v
			}
		}
		n = next
	}
	return n
}

// pairs yields the keys and values of a mapping.
func pairs(n *yaml.Node) iter.Seq2[*yaml.Node, *yaml.Node] {
	return func(yield func(key, value *yaml.Node) bool) {
		for i := 0; n != nil && n.Kind == yaml.MappingNode && i+1 < len(n.Content) && yield(n.Content[i], n.Content[i+1]); i += 2 {
		}
	}
}

func textOf(n *yaml.Node) string {
	if userfile.IsNull(n) || n.Kind != yaml.ScalarNode {
		return ""
	}
	return n.Value
}

// wordOf returns a scalar together with the location where its text starts.
func wordOf(name string, n *yaml.Node) word {
	if n == nil {
		return word{}
	}
	w := word{textOf(n), location{name, n.Line}}
	if n.Style&(yaml.LiteralStyle|yaml.FoldedStyle) != 0 {
		w.at.line++
	}
	return w
}

func itemsOf(n *yaml.Node) []*yaml.Node {
	if n == nil || n.Kind != yaml.SequenceNode {
		return nil
	}
	return n.Content
}

// listOf returns the items of a list, or a single value as a list.
func listOf(n *yaml.Node) []*yaml.Node {
	if !userfile.IsNull(n) && n.Kind != yaml.SequenceNode {
		return []*yaml.Node{n}
	}
	return itemsOf(n)
}

// yamlFile returns a function that checks a YAML or JSON file. It immediately registers any objects
// that other files may reference. Parse errors are reported only if must is true.
func (x *audit) yamlFile(name string, data []byte, must bool) (rank, func()) {
	docs, err := documents(data)
	if err != nil && !must {
		return rankLast, func() {}
	}
	if err != nil {
		return rankSettings, func() { x.documentsOf(name, data) }
	}
	x.parsed[name] = docs
	r := rankSettings
	for _, doc := range docs {
		x.register(name, doc)
		if _, own := x.system.owns(x, name, doc); !own {
			r = rankManifest
		}
	}
	if len(docs) > 0 && isCompose(docs[0]) {
		x.composed = append(x.composed, composeFile{name, docs[0]})
		if strings.Contains(filepath.Base(name), ".override.") {
			r = rankDockerfile // check an override file after its base file
		}
	}
	return r, func() {
		w := &walker{x: x, name: name}
		for _, doc := range docs {
			w.document(doc)
		}
	}
}

// walker finds the programs that the documents in a file start. Every value is either evaluated as
// part of a known construct or searched for the system's settings, so that no setting is missed.
type walker struct {
	x         *audit
	name      string
	namespace string
	variables *yaml.Node // global variables in a GitLab CI file
}

func (w *walker) document(doc *yaml.Node) {
	w.variables = in(doc, "variables")
	if isCompose(doc) {
		w.x.compose(composeFile{w.name, doc})
		return
	}
	if textOf(in(doc, "kind")) == "Kustomization" || strings.HasPrefix(filepath.Base(w.name), "kustomization.") {
		for key := range pairs(doc) {
			if strings.HasPrefix(key.Value, "patches") || strings.HasSuffix(key.Value, "Generator") || among(key.Value, "images replacements helmCharts components") {
				w.x.addUnevaluated(notResolved, location{w.name, key.Line}, "kustomize modifies the manifests; pass the output of `kubectl kustomize` instead")
				return
			}
		}
	}
	w.node("", doc)
}

// node checks the value of a key.
func (w *walker) node(key string, n *yaml.Node) {
	switch {
	case among(key, "annotations managedFields status description labels matchLabels selector openAPIV3Schema"):
	case among(key, "run script before_script runcmd bootcmd shell cmd raw commands") && w.script(n):
	case n.Kind == yaml.ScalarNode:
		w.scalar(key, n)
	case n.Kind == yaml.SequenceNode:
		for _, item := range n.Content {
			w.node(key, item)
		}
	case !w.mapping(key, n):
		for k, v := range pairs(n) {
			if v.Kind == yaml.ScalarNode && !w.x.signs.setting.MatchString(v.Value) && w.x.signs.setting.MatchString(k.Value+"="+v.Value) && key != "variables" {
				w.x.addUnevaluated(notUnderstood, location{w.name, k.Line}, w.x.straySetting())
			} else if among(k.Value, "dind etcd consul") && w.x.mentions(k.Value) && !userfile.IsNull(in(v, "enabled")) && textOf(in(v, "enabled")) != "false" {
				w.x.addUnevaluated(notResolved, location{w.name, k.Line}, notRenderedChart)
			}
			w.node(k.Value, v)
		}
	}
}

const notRenderedChart = "a chart or operator generates the manifests for this program; pass the output of `helm template` or `kubectl get -o yaml` instead"

func (w *walker) scalar(key string, n *yaml.Node) {
	switch text := wordOf(w.name, n); {
	case among(key, "kind chart repository") && w.x.mentions(path.Base(text.text)):
		w.x.addUnevaluated(notResolved, text.at, notRenderedChart)
	case strings.Contains(strings.TrimSpace(text.text), "\n"):
		if w.x.signs.setting.MatchString(text.text) || isUnit([]byte(text.text)) || shebang.MatchString(text.text) {
			w.x.enqueueEmbedded(w.x.embed(key, text))
		}
	case w.x.signs.setting.MatchString(text.text):
		w.x.enqueueEmbedded(w.x.embed("text", text))
	}
}

// script traces the script lines of a CI job or cloud-config file, and reports whether n is such a
// script.
func (w *walker) script(n *yaml.Node) bool {
	var lines []string
	for _, item := range listOf(n) {
		if item.Kind == yaml.MappingNode {
			return false
		}
		line := textOf(item)
		for _, arg := range itemsOf(item) {
			line += "'" + strings.ReplaceAll(textOf(arg), "'", `'\''`) + "' "
		}
		lines = append(lines, workflowExpression.ReplaceAllString(line, unknown("…")))
	}
	w.x.enqueueEmbedded(w.x.embed("script.sh", word{strings.Join(lines, "\n"), wordOf(w.name, n).at}))
	return true
}

// workflowExpression matches a ${{ … }} expression in a GitHub Actions workflow.
var workflowExpression = regexp.MustCompile(`\$\{\{[^}]*\}\}`)

// mapping checks a mapping if it has a known structure, and reports whether it does.
func (w *walker) mapping(key string, n *yaml.Node) bool {
	x := w.x
	if examine, ok := x.system.owns(x, w.name, n); ok && (key == "" || in(n, "kind") != nil) {
		examine()
		return true
	}
	if in(n, "kind") != nil && in(n, "metadata") != nil {
		w.namespace = textOf(in(n, "metadata", "namespace"))
	}
	content := cmp.Or(in(n, "content"), in(n, "contents", "inline"), in(n, "contents"))
	switch {
	case isData(n):
		x.unusedData(w.name, n)
	case itemsOf(in(n, "containers")) != nil || itemsOf(in(n, "initContainers")) != nil:
		x.pod(w.name, w.namespace, n)
	case among(key, "etcd2 etcd") && x.signs.program.MatchString("etcd") && (in(n, "listen-client-urls") != nil || in(n, "listen_client_urls") != nil || in(n, "addr") != nil):
		etcd{}.evaluate(x, x.flagsProcess(w.name, n)) // Container Linux Config
	case textOf(content) != "" && textOf(cmp.Or(in(n, "path"), in(n, "dest"), in(n, "name"))) != "":
		w.file(n, content)
		if dropIns := cmp.Or(in(n, "dropins"), in(n, "drop-ins")); dropIns != nil {
			w.node("dropins", dropIns)
		}
	case itemsOf(in(n, "services")) != nil:
		for k, v := range pairs(n) {
			if k.Value != "services" || itemsOf(v) == nil {
				w.node(k.Value, v)
			}
		}
		for _, service := range itemsOf(in(n, "services")) {
			x.ciService(w.name, service, w.variables, in(n, "variables"))
		}
	case textOf(in(n, "image")) != "" || key != "units" && key != "exec" && (textOf(in(n, "command")) != "" || itemsOf(in(n, "command")) != nil):
		x.looseContainer(w.name, key, n)
	default:
		return false
	}
	return true
}

// file registers a file or unit that cloud-config, Ignition or Ansible writes.
func (w *walker) file(n, content *yaml.Node) {
	target := wordOf(w.name, cmp.Or(in(n, "path"), in(n, "dest"), in(n, "name")))
	text := wordOf(w.name, content)
	if encoding := textOf(in(n, "encoding")); encoding != "" && encoding != "text/plain" {
		data, err := base64.StdEncoding.DecodeString(strings.Join(strings.Fields(text.text), ""))
		if text.text = string(data); err != nil || !among(encoding, "b64 base64") {
			w.x.addUnevaluated(notRead, text.at, "this file was not read because it is compressed or is not valid base64")
			return
		}
	}
	w.x.write(w.x.hostProcess(target.at), target, w.x.embed("input", text), textOf(in(n, "append")) == "true")
}

// flagsProcess returns a process whose flags come from a mapping or a list of name-value objects,
// as in kubeadm's extraArgs. The arguments in own precede those flags.
func (x *audit) flagsProcess(name string, flags *yaml.Node, own ...string) *process {
	p := newProcess(location{name, flags.Line}, &view{})
	p.args = wordsAt(p.at, own...)
	for k, v := range pairs(flags) {
		p.args = append(p.args, word{"--" + strings.ReplaceAll(k.Value, "_", "-") + "=" + textOf(v), location{name, k.Line}})
	}
	for _, e := range itemsOf(flags) {
		p.args = append(p.args, word{"--" + textOf(in(e, "name")) + "=" + textOf(in(e, "value")), location{name, e.Line}})
	}
	return p
}

package doctor

import (
	"bytes"
	"cmp"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"

	"holdfast.dev/holdfast/internal/base/userfile"
)

// docker checks Docker Engine.
type docker struct{}

var dockerSigns = signs{
	program: regexp.MustCompile(`^dockerd(-rootless\.sh|-ce|-current|\.exe)?$`),
	name:    regexp.MustCompile(`(?i)dockerd|\bdind\b|^docker(-tcp|-tls)?(-socket)?\.(service|socket)$|^daemon\.json$`),
	setting: regexp.MustCompile(`tcp://(0\.0\.0\.0|\[::\])?:(237[56]|4243)|(dockerd|docker daemon|OPT(ION)?S=).*(-H|--host)[ =]*tcp://|DOCKER_TLS_CERTDIR=["']*$|insecure-registr(y|ies)|docker:[\w.-]*dind|(?i:tcp[46]?-listen):.*docker\.sock`),
}

func (docker) signs() signs { return dockerSigns }

// engine is the configuration of one Docker Engine, from its command line and daemon.json.
type engine struct {
	x        *audit
	p        *process
	hosts    []word
	options  map[string]word // keyed by the name shared by the flag and the daemon.json key
	complete bool            // both the command line and daemon.json are known
	inFile   bool            // the engine is configured in daemon.json
}

func (docker) host(x *audit) {
	x.hostUnits()
	x.hostFile(daemonFile)
}

const daemonFile = "/etc/docker/daemon.json"

// evaluate checks an engine, including its daemon.json if available.
func (docker) evaluate(x *audit, p *process) {
	if len(p.args) > 0 && among(p.args[0].text, "--version -v --help --validate") {
		return
	}
	x.outcomes++
	defer x.reportGaps(p, "this engine")
	p.resolveArguments()
	e := &engine{x: x, p: p, options: map[string]word{}}
	e.arguments()
	ref, named := e.options["config-file"]
	if !named {
		ref = word{daemonFile, p.at}
	}
	name, found := x.locate(p, ref)
	m, _, covered := p.view.covering(ref.text)
	e.complete = p.view.inside || x.absent(p, ref)
	if named || found && !x.maybeOtherHost(name, p.at) || covered && m.state != emptied {
		if name, data, ok := x.readRequired(p, ref); ok {
			e.complete = e.settings(name, data)
		}
	}
	e.evaluate()
}

// variables checks options stored in environment variables, as in /etc/default/docker.
func (d docker) variables(x *audit, p *process) {
	known := slices.ContainsFunc(sortedKeys(p.env), func(name string) bool { return strings.HasPrefix(name, "DOCKER_") })
	if p.args = p.options(); len(p.args) > 0 && (known || strings.Contains(p.at.file, "docker") || strings.Contains(joined(p.args), "tcp://")) {
		d.evaluate(x, p)
	}
}

// owns recognizes daemon.json by its name or its keys. The hosts key alone is not sufficient,
// because cfssl CSR files also contain a hosts key.
func (docker) owns(x *audit, name string, doc *yaml.Node) (func(), bool) {
	own := strings.HasPrefix(filepath.Base(name), "daemon.json")
	for key, value := range pairs(doc) {
		own = own || among(key.Value, "tlsverify tlscacert insecure-registries registry-mirrors storage-driver data-root exec-opts log-driver log-opts live-restore") ||
			key.Value == "hosts" && slices.ContainsFunc(itemsOf(value), func(n *yaml.Node) bool { return among(addressOf(textOf(n)).scheme, "tcp unix fd") })
	}
	return func() {
		x.outcomes++
		e := &engine{x: x, p: x.hostProcess(location{name, 1}), options: map[string]word{}, inFile: true}
		if e.settings(name, x.contents[name]) {
			e.evaluate()
		}
	}, own && in(doc, "kind") == nil
}

// socket checks the ports that systemd opens for the engine. These ports do not use TLS.
func (docker) socket(x *audit, name string, ports []entry) {
	if len(x.o.Files) == 0 && !strings.Contains(filepath.Base(name), "docker") {
		return
	}
	for _, s := range ports {
		text := s.value.String()
		if _, err := strconv.Atoi(text); err == nil {
			text = "0.0.0.0:" + text
		}
		if !strings.Contains(name+text, "docker") && !slices.Contains(x.o.Files, name) && !among(addressOf(text).port, "2375 2376") {
			continue
		}
		x.outcomes++
		switch a := addressOf(text); {
		case strings.ContainsAny(text[:1], "/%@"):
		case a.local():
			x.add("docker-local-port", s.at, "any local user who can reach "+a.String()+" controls the engine", change("ListenStream=/run/docker.sock"))
		default:
			x.add("docker-open", s.at, "systemd listens on "+a.String()+" for the engine without TLS", change("ListenStream=/run/docker.sock"))
		}
	}
}

// arguments parses the command-line options.
func (e *engine) arguments() {
	for i := 0; i < len(e.p.args); i++ {
		w := e.p.args[i]
		if rest, ok := strings.CutPrefix(w.text, "-DH"); ok { // -D and -H combined
			w.text = "-H" + rest
		}
		name, value, hasValue := strings.Cut(strings.TrimLeft(w.text, "-"), "=")
		if !strings.HasPrefix(w.text, "-") {
			continue
		}
		if !strings.HasPrefix(w.text, "--") && strings.HasPrefix(name, "H") { // -H URL, -H=URL, -HURL
			if !hasValue || len(name) > 1 {
				value, hasValue = strings.TrimPrefix(strings.TrimPrefix(w.text, "-H"), "="), len(w.text) > 2
			}
			name = "host"
		}
		isBool := name == "tls" || name == "tlsverify"
		if !hasValue && isBool {
			value = "true"
		} else if !hasValue && i+1 < len(e.p.args) && !strings.HasPrefix(e.p.args[i+1].text, "-") {
			i++
			value = e.p.args[i].text
		}
		e.set(name, word{value, w.at})
	}
}

func (e *engine) set(name string, value word) {
	switch name {
	case "host", "hosts":
		e.hosts = append(e.hosts, value)
	case "insecure-registry", "insecure-registries":
		e.registry(value)
	default:
		e.options[name] = value
	}
}

// settings reads daemon.json.
func (e *engine) settings(name string, data []byte) bool {
	if !e.x.rendered(name, data) {
		return false
	}
	if len(bytes.TrimSpace(data)) == 0 {
		return true
	}
	if _, err := userfile.CheckJSON(data); err != nil {
		e.x.addUnevaluated(notRead, location{file: name}, err.Error()+"; dockerd cannot start with this file")
		return false
	}
	docs, err := documents(data) // parse the JSON as YAML to get line numbers
	if err != nil || len(docs) == 0 || docs[0].Kind != yaml.MappingNode {
		e.x.addUnevaluated(notRead, location{file: name}, "expected a JSON object")
		return false
	}
	for i := 0; i+1 < len(docs[0].Content); i += 2 {
		key, value := docs[0].Content[i], docs[0].Content[i+1]
		if value.Kind == yaml.ScalarNode {
			e.set(key.Value, word{value.Value, location{name, key.Line}})
		}
		for _, v := range itemsOf(value) {
			if v.Kind == yaml.ScalarNode {
				e.set(key.Value, word{v.Value, location{name, v.Line}})
			}
		}
	}
	return true
}

// registry reports an insecure registry.
func (e *engine) registry(w word) {
	if w.text == "" || addressOf(w.text).local() {
		return
	}
	e.x.add("docker-insecure-registry", w.at, "images from "+addressOf(w.text).String()+" are pulled without TLS or without verifying the server")
}

func (e *engine) evaluate() {
	on := func(name string) (value, set bool) {
		w, ok := e.options[name]
		b, err := strconv.ParseBool(w.text)
		return b, ok && e.x.requireKnown(err == nil, name, w)
	}
	verify, decided := on("tlsverify")
	tls, _ := on("tls")
	tls = tls || decided // even tlsverify=false turns TLS on
	fix := "--tlsverify --tlscacert=CA.pem --tlscert=SERVER.pem --tlskey=SERVER-key.pem"
	if e.inFile {
		fix = `"tlsverify": true, "tlscacert": "CA.pem", "tlscert": "SERVER.pem", "tlskey": "SERVER-key.pem"`
	}
	plugin := cmp.Or(e.options["authorization-plugins"], e.options["authorization-plugin"])
	for _, h := range e.hosts {
		a := addressOf(h.text)
		if !verify && !e.x.requireKnown(!unresolved(a.scheme) && (a.scheme != "" || !mayBeEmpty(h.text)), "--host", h) {
			continue
		}
		if a.scheme == "" {
			a.scheme = "tcp"
		}
		if a.scheme != "tcp" {
			continue
		}
		local := a.local() || a.host == "" && a.port == "" // Docker releases differ in how they treat a port without a host
		switch {
		case verify && plugin.text != "" && !local:
			e.x.add("docker-plugin-bypass", plugin.at, "BuildKit requests to "+a.String()+" bypass the authorization plugin")
		case verify:
		case tls && !decided:
			if !local {
				e.x.add("docker-tls-implied", h.at, "the engine listens on "+a.String()+" with tls but without tlsverify", change(fix))
			}
		case local && !tls:
			e.x.add("docker-local-port", h.at, "any local user who can reach "+a.String()+" controls the engine", change("remove "+a.String()+" and use the socket /var/run/docker.sock instead"))
		case local:
			e.x.add("docker-local-port", h.at, "with tlsverify off, any local user who can reach "+a.String()+" controls the engine", change(fix))
		case tls:
			e.x.add("docker-no-auth", h.at, "the engine listens on "+a.String()+" with TLS but does not require client certificates", change(fix))
		case len(e.p.missing) > 0:
		case !e.complete && !e.inFile && a.port == "2376":
			e.x.addUnevaluated(notRead, h.at, "whether "+a.String()+" uses TLS depends on daemon.json or another file; pass that file as an argument too")
		case "--host="+h.text == dindPlainHost && e.p.image.entrypoint != nil && e.p.env["DOCKER_TLS_CERTDIR"].text == "":
			e.x.add("docker-open", h.at, "DOCKER_TLS_CERTDIR is empty, so the engine accepts unauthenticated plaintext connections on port 2375", change("DOCKER_TLS_CERTDIR=/certs"))
		default:
			e.x.add("docker-open", h.at, "the engine listens without TLS on "+a.String(), change(fix))
		}
	}
	e.x.checkKeyPair(e.p, e.options["tlscert"], e.options["tlskey"], forServer)
	e.x.checkKeyPair(e.p, e.options["tlscacert"], word{}, forTrust)
}

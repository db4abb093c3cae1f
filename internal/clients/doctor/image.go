package doctor

import (
	"cmp"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// image describes the known behavior of a container image.
type image struct {
	name, tag  string // name is the last component of the repository path
	entrypoint []string
	command    []string
	env        map[string]string
	empty      string // a configuration directory that is empty in the image
	known      bool   // the fields above come from the publisher and are not guessed from the name
	// script traces a command if it is one of the image's own scripts.
	script func(x *audit, p *process, words []word) bool
}

var (
	etcdImage     = regexp.MustCompile(`^(mirrored-coreos-|coreos-|bitnami-)?etcd(-(amd64|arm64|arm|ppc64le|s390x))?$`)
	etcdPublisher = regexp.MustCompile(`coreos|etcd-development|^(registry\.k8s\.io|k8s\.gcr\.io)/|google[-_]containers`)
	consulImage   = regexp.MustCompile(`^([^/]*[.:][^/]*/)?consul$|(^|/)(library|hashicorp)/consul(-enterprise)?$`)
	releaseTag    = regexp.MustCompile(`^v?(\d+)(?:\.(\d+))?`)
)

// imageOf returns the known behavior of an image, given the container's environment.
func imageOf(ref string, env map[string]word) image {
	repository, _, _ := strings.Cut(ref, "@")
	tag := ""
	if i := strings.LastIndexByte(repository, ':'); i > strings.LastIndexByte(repository, '/') {
		repository, tag = repository[:i], repository[i+1:]
	}
	m := image{name: path.Base(repository), tag: tag}
	_, bitnamiVariable := env["ALLOW_NONE_AUTHENTICATION"]
	bitnami := strings.Contains(repository, "bitnami")
	switch {
	case etcdImage.MatchString(m.name) && (bitnami || strings.Contains(repository, "milvusdb/") || bitnamiVariable && !etcdPublisher.MatchString(repository)):
		m.entrypoint, m.command = []string{"/opt/bitnami/scripts/etcd/entrypoint.sh"}, []string{"/opt/bitnami/scripts/etcd/run.sh"}
		m.env = map[string]string{"ETCD_LISTEN_CLIENT_URLS": "http://0.0.0.0:2379"}
		m.script, m.known = bitnamiEtcd, true
	case etcdImage.MatchString(m.name):
		m.entrypoint, m.script, m.known = []string{imageProgram}, programScript("etcd"), etcdPublisher.MatchString(repository)
	case m.name == "consul" && bitnami:
		m.entrypoint, m.command = []string{"/opt/bitnami/scripts/consul/entrypoint.sh"}, []string{"/opt/bitnami/scripts/consul/run.sh"}
		m.script, m.empty, m.known = bitnamiConsul, bitnamiConsulDir, true
	case consulImage.MatchString(repository):
		m.entrypoint, m.command = []string{"docker-entrypoint.sh"}, []string{"agent", "-dev", "-client", "0.0.0.0"}
		m.script, m.empty, m.known = officialConsul, "/consul/config", true
	case m.name == "docker" && strings.Contains(tag, "dind"), m.name == "dind", m.name == "docker" && env["DOCKER_TLS_CERTDIR"].at != location{} && !strings.Contains(tag, "cli") && !m.before(23, 0):
		m.entrypoint, m.script, m.known = []string{"dockerd-entrypoint.sh"}, dockerInDocker, m.name == "docker"
		if m.env = map[string]string{"DOCKER_TLS_CERTDIR": "/certs"}; m.before(19, 3) {
			m.env["DOCKER_TLS_CERTDIR"] = ""
		}
	case m.name == "holdfast":
		m.entrypoint, m.command, m.known = []string{"holdfast"}, []string{"server"}, true
	case among(m.name, "kube-apiserver kube-apiserver-amd64"):
		m.entrypoint, m.script, m.known = []string{imageProgram}, programScript("kube-apiserver"), true
	}
	return m
}

// before reports whether the image's tag is a release older than major.minor.
func (m image) before(major, minor int) bool {
	v := releaseTag.FindStringSubmatch(m.tag)
	if v == nil {
		return false
	}
	a, _ := strconv.Atoi(v[1])
	b, err := strconv.Atoi(v[2])
	return a < major || a == major && err == nil && b < minor
}

// container is a container definition from an input file.
type container struct {
	name, image         string
	entrypoint, command []word
	replaced            bool // entrypoint overrides the image's entry point, even if it is empty
}

// startContainer traces a container to the program that it runs. p holds the container's
// environment and mounts.
func (x *audit) startContainer(p *process, c container) {
	m := imageOf(c.image, p.env)
	p.image = m
	for name, value := range m.env {
		if _, set := p.env[name]; !set {
			p.env[name] = word{value, p.at}
		}
	}
	if _, _, covered := p.view.covering(m.empty); m.empty != "" && !covered {
		p.view.add(mount{inside: m.empty, state: emptied})
	}
	unnamed := c.image == "" || !m.known && m.entrypoint == nil && (unresolved(m.name) || x.mentions(m.name))
	p.related = x.mentions(m.name) || x.configures(p) || unresolved(m.name) && len(c.entrypoint)+len(c.command) == 0 ||
		x.mentions(c.name) && !tool.MatchString(m.name) && (unnamed || x.signs.program.MatchString(c.name))
	x.traceWith(p, func() {
		switch {
		case c.replaced:
			x.launch(p, slices.Concat(c.entrypoint, c.command))
		case m.entrypoint != nil && len(c.command) == 0:
			x.launch(p, wordsAt(p.at, slices.Concat(m.entrypoint, m.command)...))
		case m.entrypoint != nil:
			x.launch(p, slices.Concat(wordsAt(p.at, m.entrypoint...), c.command))
		default:
			x.unknownImage(p, c)
		}
	})
}

// unknownImage traces a container whose entry point is unknown. Its command may be either a
// complete command or arguments for the entry point.
func (x *audit) unknownImage(p *process, c container) {
	entry := word{"the entry point of the image " + c.image, p.at}
	if c.image == "" {
		entry.text = "the entry point of this container's image"
	}
	switch {
	case len(c.command) == 0:
		x.unknownCommands = append(x.unknownCommands, entry)
	case c.command[0].text == "agent" && x.signs.program.MatchString("consul") && (p.related || x.signs.setting.MatchString(joined(c.command))):
		p.addGap(notUnderstood, entry.text)
		x.launch(p, slices.Concat(wordsAt(p.at, "consul"), c.command))
	case strings.HasPrefix(c.command[0].text, "-"):
		x.opaque(p, slices.Concat([]word{entry}, c.command))
	default:
		x.launch(p, c.command)
	}
}

// imageProgram is a placeholder entry point for an image that runs its main program unless another
// command is given. Depending on the release, the main program is either the entry point or the
// default command.
const imageProgram = "the image's program"

func programScript(program string) func(*audit, *process, []word) bool {
	return func(x *audit, p *process, words []word) bool {
		if words[0].text != imageProgram {
			return false
		}
		args := words[1:]
		if len(args) == 0 || strings.HasPrefix(args[0].text, "-") || mayBeEmpty(args[0].text) || among(args[0].text, "grpc-proxy gateway") {
			args, p.guessed = slices.Concat(wordsAt(p.at, program), args), !p.image.known
		}
		x.launch(p, args)
		return true
	}
}

// imageScript returns the name of the image script that a command runs. It returns an empty string
// for any other command, or if a mount has replaced the script.
func imageScript(p *process, command word) string {
	if _, _, covered := p.view.covering(p.path(command.text)); covered {
		return ""
	}
	if dir := path.Dir(command.text); !among(dir, ". / /usr/local/bin /opt/bitnami/scripts/etcd /opt/bitnami/scripts/consul") {
		return ""
	}
	if _, _, covered := p.view.covering("/usr/local/bin/" + command.text); covered {
		return ""
	}
	return path.Base(command.text)
}

// bitnamiVariables applies the NAME_FILE convention, which Bitnami images use to read a variable
// from a file.
func bitnamiVariables(x *audit, p *process, names string) {
	p.readsEnvironment()
	for name := range strings.FieldsSeq(names) {
		if ref := p.env[name+"_FILE"]; ref.text != "" {
			p.set(name, word{supplied(name), ref.at})
			if file, ok := x.locate(p, ref); ok {
				if data, ok := x.open(file); ok {
					p.set(name, word{strings.TrimSpace(string(data)), location{file, 1}})
				}
			}
		}
	}
}

func bitnamiEtcd(x *audit, p *process, words []word) bool {
	script := imageScript(p, words[0])
	if !among(script, "entrypoint.sh run.sh") {
		return false
	}
	bitnamiVariables(x, p, "ETCD_LISTEN_CLIENT_URLS ETCD_LISTEN_PEER_URLS ETCD_AUTO_TLS ETCD_PEER_AUTO_TLS ETCD_CLIENT_CERT_AUTH")
	if urls := p.env["ETCD_LISTEN_CLIENT_URLS"]; urls.text == "" {
		p.set("ETCD_LISTEN_CLIENT_URLS", word{p.image.env["ETCD_LISTEN_CLIENT_URLS"], p.at})
	}
	if script == "entrypoint.sh" && len(words) > 1 && !strings.HasPrefix(words[1].text, "-") {
		x.launch(p, words[1:])
		return true
	}
	command := wordsAt(p.at, "etcd")
	files, complete := x.filesIn(p, word{"/opt/bitnami/etcd/conf", p.at})
	if _, _, covered := p.view.covering("/opt/bitnami/etcd/conf"); covered && !complete {
		p.addGap(notRead, "/opt/bitnami/etcd/conf")
	}
	if _, ok := files["etcd.yaml"]; ok {
		command = append(command, word{"--config-file=/opt/bitnami/etcd/conf/etcd.yaml", p.at})
	} else if _, ok := files["etcd.conf.yml"]; ok && p.env["ETCD_CONFIG_FILE"].text == "" {
		p.addGap(notUnderstood, "etcd.conf.yml (only some releases of the image use it; set ETCD_CONFIG_FILE)")
	}
	x.launch(p, append(command, words[1:]...))
	return true
}

// localConfig writes CONSUL_LOCAL_CONFIG into a configuration directory, as the images do.
func localConfig(x *audit, p *process, dir string) {
	p.readsEnvironment()
	switch local := p.env["CONSUL_LOCAL_CONFIG"]; {
	case unresolved(local.text) && !strings.HasPrefix(strings.TrimSpace(local.text), "{"):
		p.addGap(notResolved, "CONSUL_LOCAL_CONFIG")
	case local.text != "":
		p.view.add(mount{inside: dir + "/local.json", outside: x.embed("local.json", local)})
	}
}

func officialConsul(x *audit, p *process, words []word) bool {
	if imageScript(p, words[0]) != "docker-entrypoint.sh" {
		return false
	}
	localConfig(x, p, "/consul/config")
	switch args := words[1:]; {
	case len(args) == 0:
	case args[0].text == "agent":
		command := wordsAt(p.at, "consul", "agent", "-data-dir=/consul/data", "-config-dir=/consul/config")
		for _, o := range [][2]string{{"CONSUL_BIND_INTERFACE", "-bind="}, {"CONSUL_CLIENT_INTERFACE", "-client="}} {
			if device := p.env[o[0]]; device.text == "lo" {
				command = append(command, word{o[1] + "127.0.0.1", device.at})
			} else if device.text != "" {
				command = append(command, word{o[1] + supplied(o[0]), device.at})
			}
		}
		x.launch(p, append(command, args[1:]...))
	case !among(args[0].text, "acl catalog config connect event info join keygen keyring kv leave lock members monitor operator reload services snapshot tls validate version watch"):
		x.launch(p, args)
	}
	return true
}

const bitnamiConsulDir = "/opt/bitnami/consul/conf"

func bitnamiConsul(x *audit, p *process, words []word) bool {
	switch imageScript(p, words[0]) {
	case "entrypoint.sh":
		x.launch(p, words[1:])
		return true
	case "run.sh":
	default:
		return false
	}
	bitnamiVariables(x, p, "CONSUL_LOCAL_CONFIG CONSUL_CLIENT_LAN_ADDRESS CONSUL_HTTP_PORT_NUMBER CONSUL_AGENT_MODE CONSUL_GOSSIP_ENCRYPTION CONSUL_GOSSIP_ENCRYPTION_KEY")
	localConfig(x, p, bitnamiConsulDir)
	value := func(name, otherwise string) string { return cmp.Or(p.env[name].text, otherwise) }
	write := func(base, text string) {
		p.view.add(mount{inside: bitnamiConsulDir + "/" + base, outside: x.embed(base, word{text, p.at})})
	}
	files, _ := x.filesIn(p, word{bitnamiConsulDir, p.at})
	if _, ok := files["consul.json"]; !ok {
		write("consul.json", `{"addresses": {"http": "`+value("CONSUL_CLIENT_LAN_ADDRESS", "0.0.0.0")+`"}, "ports": {"http": "`+value("CONSUL_HTTP_PORT_NUMBER", "8500")+`"}}`)
	}
	if among(strings.ToLower(value("CONSUL_GOSSIP_ENCRYPTION", "no")), "yes true 1") {
		write("encrypt.json", `{"encrypt": "`+value("CONSUL_GOSSIP_ENCRYPTION_KEY", supplied("key"))+`"}`)
	}
	command := wordsAt(p.at, "consul", "agent", "-data-dir=/bitnami/consul", "-config-dir="+bitnamiConsulDir)
	if value("CONSUL_AGENT_MODE", value("CONSUL_SERVER_MODE", "server")) != "client" {
		command = append(command, word{"-server", p.at})
	}
	x.launch(p, append(command, words[1:]...))
	return true
}

// dockerInDocker adds a TCP port unless the command names dockerd itself. The port has TLS only if
// DOCKER_TLS_CERTDIR is not empty.
func dockerInDocker(x *audit, p *process, words []word) bool {
	if imageScript(p, words[0]) != "dockerd-entrypoint.sh" {
		return false
	}
	args := words[1:]
	if len(args) > 0 && !strings.HasPrefix(args[0].text, "-") {
		x.launch(p, args)
		return true
	}
	if !p.image.known {
		p.addGap(notUnderstood, "the image's entry point")
	}
	certs, _ := p.lookup("DOCKER_TLS_CERTDIR")
	command := wordsAt(certs.at, "dockerd", "--host=tcp://0.0.0.0:2376", "--tlsverify")
	if mayBeEmpty(certs.text) {
		p.addGap(notResolved, "DOCKER_TLS_CERTDIR")
	} else if certs.text == "" {
		command = wordsAt(certs.at, "dockerd", dindPlainHost)
	}
	x.launch(p, append(command, args...))
	return true
}

const dindPlainHost = "--host=tcp://0.0.0.0:2375"

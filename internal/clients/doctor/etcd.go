package doctor

import (
	"cmp"
	"io/fs"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"

	"holdfast.dev/holdfast/internal/etcd/etcdflags"
)

// etcd checks etcd members, including Holdfast running as a replacement for etcd.
type etcd struct{}

var (
	etcdSigns = signs{
		program: regexp.MustCompile(`^etcd[23]?(-wrapper|-v?\d[\d.]*|\.exe)?$`),
		name:    regexp.MustCompile(`(?i)etcd`),
		setting: regexp.MustCompile(`(?i)listen[-_](client|peer)[-_](http[-_])?urls|ETCD_CONFIG_FILE|ALLOW_NONE_AUTHENTICATION`),
	}
	memberVariable = regexp.MustCompile(`^ETCD_(LISTEN_|ADVERTISE_|INITIAL_|CONFIG_FILE$|DATA_DIR$|NAME$|PEER_|CLIENT_CERT_AUTH$)`)
)

func (etcd) signs() signs { return etcdSigns }

func (etcd) host(x *audit) {
	before := x.outcomes
	x.hostUnits()
	x.hostDirectory("/etc/kubernetes/manifests")
	if x.finish(); x.outcomes > before {
		return // the units and static pods determine which files apply
	}
	for _, path := range []string{"/etc/default/etcd", "/etc/etcd/etcd.conf", "/etc/etcd.env", "/etc/etcd/etcd.conf.yml", "/etc/etcd/etcd.conf.yaml", "/etc/etcd/etcd.yml", "/etc/etcd/etcd.yaml"} {
		x.hostFile(path)
	}
}

func (e etcd) variables(x *audit, p *process) {
	if options := p.options(); strings.Contains(joined(options), "-urls") {
		p.args = options
	} else if !slices.ContainsFunc(sortedKeys(p.env), memberVariable.MatchString) {
		return
	}
	p.partial = true
	e.evaluate(x, p)
}

// owns recognizes etcd configuration files and the etcd section of a kubeadm configuration.
func (e etcd) owns(x *audit, name string, doc *yaml.Node) (func(), bool) {
	if extra := in(doc, "etcd", "local", "extraArgs"); extra != nil {
		own := []string{"--listen-client-urls=https://0.0.0.0:2379", "--listen-peer-urls=https://0.0.0.0:2380"}
		for _, prefix := range []string{"--", "--peer-"} {
			own = append(own, prefix+"client-cert-auth", prefix+"trusted-ca-file="+supplied("kubeadm"), prefix+"cert-file="+supplied("kubeadm"))
		}
		return func() { e.evaluate(x, x.flagsProcess(name, extra, own...)) }, true
	}
	for key := range pairs(doc) {
		if among(strings.ToLower(key.Value), "listen-client-urls listen-client-http-urls listen-peer-urls advertise-client-urls client-transport-security peer-transport-security initial-cluster initial-advertise-peer-urls") {
			return func() {
				if x.parsed[name][0] != doc {
					x.addUnevaluated(notUnderstood, location{name, doc.Line}, "etcd reads only the first document of its configuration file")
					return
				}
				p := newProcess(location{name, 1}, &view{mounts: []mount{{inside: "/etcd.yaml", outside: name}}})
				p.args = wordsAt(p.at, "--config-file=/etcd.yaml")
				e.evaluate(x, p)
			}, true
		}
	}
	return nil, false
}

// member is the configuration of one etcd member.
type member struct {
	x        *audit
	p        *process
	settings *etcdflags.Settings
	file     string // configuration file
	ignored  []ignored
}

// ignored is a setting that appears to add security but has no effect.
type ignored struct {
	name string // flag name
	at   location
	why  string
}

func (e etcd) evaluate(x *audit, p *process) {
	if len(p.args) > 0 && among(p.args[0].text, "--version -version --help -help -h") {
		return
	}
	x.outcomes++
	defer x.reportGaps(p, "this etcd member")
	p.resolveArguments()
	if len(p.args) > 0 && among(p.args[0].text, "gateway grpc-proxy") {
		e.proxy(x, p)
		return
	}
	for i, w := range p.args {
		if !strings.HasPrefix(w.text, "-") && !isValue(p.args, i) && len(p.missing) == 0 {
			x.addUnevaluated(notUnderstood, w.at, "etcd rejects arguments that are not flags; use the form --flag=true, and fill in any placeholders")
		}
	}
	m := &member{x: x, p: p}
	if !m.read() {
		return
	}
	for _, name := range []string{"addr", "bind-addr", "peer-addr", "peer-bind-addr"} {
		if w, set := m.get(name); set {
			x.addUnevaluated(notUnderstood, w.at, "--"+name+" is a flag from etcd 2.0 or earlier, which doctor does not support")
		}
	}
	if _, set := m.get("listen-client-urls"); !set && m.settings.File == "" && p.guessed {
		p.addGap(notUnderstood, "the image's defaults (set --listen-client-urls)")
	} else if !set && m.settings.File == "" && p.partial && len(p.missing) == 0 && !x.installed(p.at.file) {
		p.addGap(notRead, "the unit or container that uses these variables")
	}
	m.checkPort("", "client", "client traffic is served", "SERVER", "listen-client-urls", "listen-client-http-urls")
	m.checkPort("peer-", "peer", "peer traffic is served", "PEER", "listen-peer-urls")
	m.files()

	if _, chosen := m.get("seal-kek"); !chosen {
		dir, _ := m.get("data-dir")
		x.dataVolume(p, dir)
	}
}

// proxy checks `etcd grpc-proxy`, which authenticates its clients' requests with its own
// certificate. A gateway needs no check, because it only forwards connections.
func (etcd) proxy(x *audit, p *process) {
	flags := flagsOf(p.args)
	listen := last(flags["listen-addr"])
	switch a := addressOf(listen.text); {
	case p.args[0].text == "gateway" || listen.text == "" || a.local():
	case flags["cert-file"] == nil && flags["auto-tls"] == nil:
		x.add("etcd-client-plaintext", listen.at, "the gRPC proxy serves clients in plaintext at "+a.String(), change("--cert-file=SERVER.crt  --key-file=SERVER.key  --trusted-ca-file=CA.crt"))
	case flags["cert-file"] == nil || last(flags["trusted-ca-file"]).text == "":
		x.add("etcd-client-no-auth", listen.at, "the gRPC proxy uses TLS but does not require client certificates", change("--trusted-ca-file=CA.crt"))
	}
}

// read loads the member's settings, and reports whether they could be determined.
func (m *member) read() bool {
	x, p := m.x, m.p
	var data []byte
	read := func(ref string) (_ []byte, err error) {
		var ok bool
		if m.file, data, ok = x.readRequired(p, word{ref, p.at}); !ok {
			return nil, fs.ErrNotExist
		}
		return data, nil
	}
	var err error
	m.settings, err = etcdflags.Inspect(textsOf(p.args), etcdflags.Options{Environ: p.environ(), ReadFile: read})
	if m.settings.File == "" || flagsOf(p.args)["config-file"] == nil {
		p.readsEnvironment()
	}
	if m.settings.File == "" {
		for _, name := range sortedKeys(p.env) {
			if strings.HasPrefix(name, "ETCD_") && isTemplate(p.env[name].text) {
				p.addGap(notResolved, "a template")
			}
		}
		return true
	}
	if m.file == "" || !x.rendered(m.file, data) {
		return false
	}
	docs, ok := x.documentsOf(m.file, data)
	if ok && err != nil {
		x.addUnevaluated(notRead, location{file: m.file}, strings.TrimPrefix(err.Error(), m.settings.File+": "))
	}
	if !ok || err != nil {
		return false
	}
	m.sections(cmp.Or(append(docs, nil)...))
	return true
}

// sections reads the TLS settings from the configuration file sections that etcd uses, and records
// misplaced settings as ignored.
func (m *member) sections(doc *yaml.Node) {
	const keys = "cert-file key-file client-cert-auth trusted-ca-file ca-file auto-tls"
	flags := flagsOf(m.p.args)
	for prefix, section := range map[string]string{"": "client-transport-security", "peer-": "peer-transport-security"} {
		for key := range strings.FieldsSeq(keys) {
			delete(m.settings.Set, prefix+key)
		}
		for k, v := range pairs(doc) {
			name := strings.ToLower(k.Value)
			if key, ok := strings.CutPrefix(name, prefix); ok && among(key, keys) {
				m.ignored = append(m.ignored, ignored{name, location{m.file, k.Line}, "etcd reads " + key + " only under " + section})
			}
			for k, v := range pairs(v) {
				key := strings.ToLower(k.Value)
				if name == section && among(key, keys) {
					m.settings.Set[prefix+key] = etcdflags.Setting{Value: textOf(v), Line: k.Line}
				} else if name == section && among(strings.TrimPrefix(strings.ReplaceAll(key, "_", "-"), "peer-"), keys) {
					m.ignored = append(m.ignored, ignored{prefix + strings.TrimPrefix(key, "peer-"), location{m.file, k.Line}, "etcd does not recognize the key " + key + " under " + section})
				}
			}
		}
		name := prefix + "client-cert-auth"
		if w := cmp.Or(last(flags[name]), m.p.env[variableOf(name)]); w.text != "" {
			m.ignored = append(m.ignored, ignored{name, w.at, "with a configuration file, etcd ignores all flags and environment variables, including --" + name})
		}
	}
}

func variableOf(flag string) string {
	return "ETCD_" + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}

// get returns a setting and its location. An unset setting has an empty value, which is safe
// because every relevant default is either off or a loopback address.
func (m *member) get(name string) (w word, set bool) {
	s, ok := m.settings.Set[name]
	switch {
	case !ok || s.Value == "":
		return word{"", m.p.at}, false
	case s.Line > 0:
		return word{s.Value, location{m.file, s.Line}}, true
	case s.Variable != "":
		return word{s.Value, m.p.env[s.Variable].at}, true
	}
	return word{s.Value, m.p.args[s.Arg].at}, true
}

// on returns the value of a Boolean setting, and whether the value is known.
func (m *member) on(name string) (on, known bool) {
	w, set := m.get(name)
	if text := strings.ToLower(w.text); m.file != "" && among(text, "yes y on no n off") {
		return among(text, "yes y on"), true
	}
	on, err := strconv.ParseBool(w.text)
	return on, m.x.requireKnown(!set || err == nil, "--"+name, w)
}

// suggestFix suggests a fix that sets the given flags, in the same style as the member's existing
// configuration.
func (m *member) suggestFix(pairs ...string) func(*Finding) {
	var out []string
	for i := 0; i+1 < len(pairs); i += 2 {
		name, value := pairs[i], pairs[i+1]
		switch {
		case m.settings.File != "":
			section := ""
			if k, ok := strings.CutPrefix(name, "peer-"); ok {
				section, name = "peer-transport-security.", k
			} else if !strings.HasSuffix(name, "-urls") {
				section = "client-transport-security."
			}
			out = append(out, section+name+": "+value)
		case m.asVariable(name):
			out = append(out, variableOf(name)+"="+value)
		default:
			out = append(out, "--"+name+"="+value)
		}
	}
	return change(strings.Join(out, "  "))
}

// asVariable reports whether a fix should set a flag through its environment variable. The result
// is true if the flag is already set by a variable, or if the flag is unset and the related listen
// URLs are set by a variable. etcd fails to start if a setting is given both as a flag and as a
// variable.
func (m *member) asVariable(name string) bool {
	s, ok := m.settings.Set[name]
	if !ok {
		addresses := "listen-client-urls"
		if strings.HasPrefix(name, "peer-") {
			addresses = "listen-peer-urls"
		}
		s, ok = m.settings.Set[addresses]
	}
	if !ok {
		return len(m.p.args) == 0
	}
	return s.Variable != ""
}

// withTLS rewrites a list of addresses to use https instead of http, and removes any passwords.
func withTLS(list string) string {
	var out []string
	for _, a := range addressesOf(list) {
		if a.scheme == "http" {
			a.scheme = "https"
		}
		out = append(out, a.String())
	}
	return strings.Join(out, ",")
}

// exposed returns the plaintext addresses in a flag that are reachable from other hosts, and
// reports whether any other reachable address uses TLS.
func (m *member) exposed(flag string, urls word) (plain []string, tls bool) {
	for _, a := range addressesOf(urls.text) {
		switch {
		case !m.x.requireKnown(among(a.scheme, "http https unix unixs"), "--"+flag, urls):
		case a.local():
		case a.scheme == "http":
			plain = append(plain, a.String())
		default:
			tls = true
		}
	}
	return plain, tls
}

// checkPort checks either the client port or the peer port.
func (m *member) checkPort(prefix, side, who, file string, flags ...string) {
	open, secured := false, location{}
	for _, flag := range flags {
		urls, _ := m.get(flag)
		plain, tls := m.exposed(flag, urls)
		if len(plain) > 0 {
			open = true
			m.x.add("etcd-"+side+"-plaintext", urls.at, who+" in plaintext at "+strings.Join(plain, " and "),
				m.suggestFix(flag, withTLS(urls.text), prefix+"cert-file", file+".crt", prefix+"key-file", file+".key", prefix+"client-cert-auth", "true", prefix+"trusted-ca-file", "CA.crt"))
		}
		if tls {
			secured = urls.at
		}
	}
	if cert, set := m.get("cert-file"); set && side == "client" && secured != (location{}) {
		secured = cert.at
	}
	if secured != (location{}) && !m.authenticated(prefix, side, secured) || open {
		for _, s := range m.ignored {
			if strings.HasPrefix(s.name, "peer-") == (prefix != "") {
				m.x.add("setting-ignored", s.at, s.why, m.suggestFix(prefix+"client-cert-auth", "true", prefix+"trusted-ca-file", "CA.crt"))
			}
		}
	}
}

// authenticated checks client authentication on a TLS port, and reports whether it is configured
// correctly.
func (m *member) authenticated(prefix, side string, at location) bool {
	trusted, ca := m.get(prefix + "trusted-ca-file")
	removed, oldCA := m.get(prefix + "ca-file")
	_, cert := m.get(prefix + "cert-file")
	auto, autoKnown := m.on(prefix + "auto-tls")
	auth, authKnown := m.on(prefix + "client-cert-auth")
	set := m.suggestFix(prefix+"client-cert-auth", "true", prefix+"trusted-ca-file", "CA.crt")
	oldRelease := m.p.program == "etcd2" || m.p.image.known && m.p.image.before(3, 4)
	if oldCA && !oldRelease {
		m.ignored = append(m.ignored, ignored{prefix + "ca-file", removed.at, prefix + "ca-file was removed in etcd 3.4: etcd ignores it in a variable or file, and fails to start if it is passed as a flag"})
	}
	switch {
	case !authKnown || !cert && !autoKnown || !m.x.requireKnown(!mayBeEmpty(trusted.text), "--"+prefix+"trusted-ca-file", trusted):
	case !cert && !auto: // etcd cannot start like this, so the certificate must be configured elsewhere
		if len(m.p.missing) == 0 {
			m.p.addGap(notRead, "another file (--"+prefix+"cert-file is not set here)")
		}
	case auth && ca && (cert || m.x.isDropIn), cert && oldCA && oldRelease:
		return true
	case len(m.p.missing) > 0:
	case !cert:
		if auth {
			m.ignored = append(m.ignored, ignored{prefix + "client-cert-auth", m.locationOf(prefix + "client-cert-auth"), "with --" + prefix + "auto-tls, etcd ignores --" + prefix + "client-cert-auth and the CA"})
		}
		m.x.add("etcd-"+side+"-auto-tls", m.locationOf(prefix+"auto-tls"), "--"+prefix+"auto-tls uses a certificate that cannot be verified, and accepts all clients")
	case auth:
		m.x.add("etcd-auth-public-cas", m.locationOf(prefix+"client-cert-auth"), "--"+prefix+"client-cert-auth is set without --"+prefix+"trusted-ca-file", m.suggestFix(prefix+"trusted-ca-file", "CA.crt"))
	case ca:
		m.x.add("etcd-auth-implied", trusted.at, "--"+prefix+"trusted-ca-file is set without --"+prefix+"client-cert-auth", m.suggestFix(prefix+"client-cert-auth", "true"))
	default:
		m.x.add("etcd-"+side+"-no-auth", at, "the "+side+" port uses TLS but does not require client certificates", set)
	}
	return false
}

func (m *member) locationOf(name string) location {
	w, _ := m.get(name)
	return w.at
}

// files checks the member's certificates and keys, if they are available.
func (m *member) files() {
	for _, prefix := range []string{"", "peer-"} {
		cert, _ := m.get(prefix + "cert-file")
		key, _ := m.get(prefix + "key-file")
		m.x.checkKeyPair(m.p, cert, key, forServer)
		bundle, _ := m.get(prefix + "trusted-ca-file")
		m.x.checkKeyPair(m.p, bundle, word{}, forTrust)
	}
}

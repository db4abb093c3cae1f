package doctor

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"
	"holdfast.dev/holdfast/internal/consul/consulconf"
)

// consul checks Consul agents, including Holdfast running as a Consul agent.
type consul struct{}

var consulSigns = signs{
	program: regexp.MustCompile(`^consul(\.exe)?$`),
	name:    regexp.MustCompile(`(?i)consul\b|consul[-_\d]`),
	setting: regexp.MustCompile(`consul["',\s]+agent["',\s]+-|\bagent["',\s]+-(server|dev|client|bind|join|retry-join)\b|-bootstrap-expect|CONSUL_LOCAL_CONFIG|\b(client_addr|bootstrap_expect|enable_script_checks|verify_incoming)\\?"?\s*[:=]`),
}

func (consul) signs() signs { return consulSigns }

func (c consul) host(x *audit) {
	before := x.outcomes
	x.hostUnits()
	if len(x.entriesIn(x.onHost("/etc/consul.d"))) > 0 && x.outcomes == before {
		p := x.hostProcess(location{x.onHost("/etc/consul.d"), 0})
		p.args, p.partial = wordsAt(p.at, "agent", "-config-dir=/etc/consul.d"), true
		c.evaluate(x, p)
	}
}

func (c consul) variables(x *audit, p *process) {
	if options := p.options(); x.signs.setting.MatchString("agent " + joined(options)) {
		p.args, p.partial = options, true
		p.addGap(notRead, "the unit or container that uses these variables")
		c.evaluate(x, p)
	}
}

func (consul) owns(*audit, string, *yaml.Node) (func(), bool) { return nil, false }

// agent is the configuration of one agent.
type agent struct {
	x        *audit
	p        *process
	settings map[string]consulconf.Setting
	complete bool // the configuration is complete, so missing keys have their default values
}

func (c consul) evaluate(x *audit, p *process) {
	if len(p.args) > 0 && p.args[0].text == "agent" {
		p.args = p.args[1:]
	} else if p.program != "" && (len(p.args) == 0 || !unresolved(p.args[0].text)) {
		return // a consul subcommand other than agent
	}
	p.resolveArguments()
	settings, ok := c.settings(x, p)
	if ok && p.partial && len(p.missing) == 0 && unknownKey(settings) == "" && !slices.ContainsFunc(sortedKeys(settings), decisiveKey.MatchString) {
		return // only definitions such as services and checks
	}
	x.outcomes++
	defer x.reportGaps(p, "this agent")
	if !ok {
		return
	}
	if key := unknownKey(settings); key != "" {
		s := settings[key]
		x.addUnevaluated(notUnderstood, location{cmp.Or(s.File, p.at.file), s.Line}, "unknown Consul configuration key "+key+"; this file may belong to another program")
		return
	}
	a := &agent{x: x, p: p, settings: settings}
	if p.partial && len(p.missing) == 0 && !a.has("data_dir") && !(a.has("server") && (a.has("retry_join") || a.has("bootstrap_expect") || a.has("start_join"))) {
		p.addGap(notRead, "its other files or its command line (this file has no data_dir)")
	}
	a.complete = len(p.missing) == 0
	for _, key := range sortedKeys(settings) {
		value := word{a.text(key), a.locationOf(key)}
		if switchKey.MatchString(key) {
			_, err := strconv.ParseBool(value.text)
			a.complete = x.requireKnown(err == nil, key, value) && a.complete
		} else if among(key, "encrypt acl.default_policy acl_default_policy acl_datacenter") {
			a.complete = x.requireKnown(!mayBeEmpty(value.text), key, value) && a.complete
		}
	}
	if nested, flat := a.text("acl.default_policy"), a.text("acl_default_policy"); nested == "deny" && flat != "" && flat != nested {
		x.addUnevaluated(notUnderstood, a.locationOf("acl_default_policy"), "acl_default_policy conflicts with acl.default_policy and may override it; remove acl_default_policy")
	}
	if !a.has("-identity") { // an enrolled agent always encrypts both
		a.gossip()
		a.rpc()
	}
	a.api()
	a.files()

	if a.on("server") && !a.has("-seal-kek") {
		x.dataVolume(p, word{a.text("data_dir"), a.locationOf("data_dir")})
	}
}

// switchKey matches the Boolean keys that affect findings.
var switchKey = regexp.MustCompile(`^(server|acl\.enabled|enable_script_checks|auto_encrypt\.tls)$|verify_`)

func (a *agent) has(key string) bool { return a.text(key) != "" }

// text returns the string value of the first key that is set.
func (a *agent) text(keys ...string) string {
	for _, key := range keys {
		if s, ok := a.settings[key]; ok {
			switch v := s.Value.(type) {
			case string:
				return v
			case bool:
				return strconv.FormatBool(v)
			case json.Number:
				return v.String()
			case []any:
				return fmt.Sprint(v...)
			}
		}
	}
	return ""
}

func (a *agent) on(keys ...string) bool {
	b, _ := strconv.ParseBool(a.text(keys...))
	return b
}

// locationOf returns the location of the first key that is set, or else the location of the agent's
// configuration.
func (a *agent) locationOf(keys ...string) location {
	for _, key := range keys {
		switch s, ok := a.settings[key]; {
		case !ok:
		case s.File != "" && s.File != "-hcl":
			return location{s.File, s.Line}
		default:
			return a.p.at
		}
	}
	return a.p.at
}

// suggestFix suggests a fix that sets the given keys, in the format of the agent's files. TLS keys
// follow the agent's existing style: either blocks, or the flat keys used before Consul 1.12.
func (a *agent) suggestFix(pairs ...string) func(*Finding) {
	blocks := true
	for _, key := range []string{"ca_file", "cert_file", "verify_incoming", "verify_outgoing"} {
		blocks = blocks && !a.has(key)
	}
	assign, group, between := "%s = %s", "%s { %s }", " "
	if strings.HasSuffix(a.p.at.file, ".json") {
		assign, group, between = `"%s": %s`, `"%s": {%s}`, ", "
	}
	var flat, defaults, rpc, tls []string
	for i := 0; i+1 < len(pairs); i += 2 {
		key := pairs[i]
		into := &flat
		switch {
		case !blocks:
		case key == "verify_server_hostname": // Consul rejects this key in the defaults block
			into = &rpc
		case strings.HasSuffix(key, "_file") || strings.HasPrefix(key, "verify_"):
			into = &defaults
		}
		*into = append(*into, fmt.Sprintf(assign, key, pairs[i+1]))
	}
	if len(defaults) > 0 {
		tls = append(tls, fmt.Sprintf(group, "defaults", strings.Join(defaults, between)))
	}
	if len(rpc) > 0 {
		tls = append(tls, fmt.Sprintf(group, "internal_rpc", strings.Join(rpc, between)))
	}
	if len(tls) > 0 { // use a single tls block, because Consul rejects duplicates
		flat = append(flat, fmt.Sprintf(group, "tls", strings.Join(tls, between)))
	}
	return change(strings.Join(flat, "  "))
}

// reachable reports whether other hosts can reach the gossip and RPC ports.
func (a *agent) reachable() bool {
	for _, key := range []string{"serf_lan", "serf_wan"} {
		if a.has(key) && !addressOf(a.text(key)).local() {
			return true
		}
	}
	if bind := a.text("bind_addr"); bind != "" {
		return !addressOf(bind).local()
	}
	return !a.on("dev")
}

// publishedKeys lists example gossip keys from public documentation and tutorials.
var publishedKeys = []string{"cg8StVXbQJ0gPvMd9o7yrg==", "X4SYOinf2pTAcAHRhpj7dA==", "pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s="}

func (a *agent) gossip() {
	key := a.text("encrypt")
	if key == "" {
		if a.complete && a.reachable() && !a.keyring() {
			a.x.add("consul-gossip-plaintext", a.p.at, "gossip is not encrypted (encrypt is not set)", a.suggestFix("encrypt", `"KEY"`))
		}
		return
	}
	if slices.Contains(publishedKeys, key) {
		a.x.add("known-key", a.locationOf("encrypt"), "the gossip key is an example from public documentation")
	} else if looksLikeText(key) {
		a.x.add("known-key", a.locationOf("encrypt"), "the gossip key is base64-encoded text instead of random bytes")
	}
	for _, k := range []string{"encrypt_verify_incoming", "encrypt_verify_outgoing"} {
		if a.has(k) && !a.on(k) {
			a.x.add("consul-gossip-verify-off", a.locationOf(k), k+" is false, so plaintext gossip is still possible", a.suggestFix(k, "true"))
		}
	}
	if s := a.settings["encrypt"]; s.File == "" && !a.p.view.inside || s.File == "" && !unresolved(key) {
		a.x.add("secret-in-arguments", a.p.at, "the gossip key is passed on the command line", a.suggestFix("encrypt", `"KEY"`))
	} else if s.File != "" && s.File != "-hcl" {
		a.x.readable(location{s.File, s.Line}, "the gossip key")
	}
}

// keyring reports whether the agent has a keyring file from a previous run.
func (a *agent) keyring() bool {
	ref := word{path.Join(a.text("data_dir"), "serf", "local.keyring"), a.p.at}
	name, ok := a.x.locate(a.p, ref)
	return ok && a.has("data_dir") && !a.on("disable_keyring_file") && a.x.installed(a.x.onDisk(a.p.at).file) && a.x.regular(name)
}

// looksLikeText reports whether a base64-encoded key decodes to human-typed text. The false
// positive rate for random 16-byte keys is one in ten million.
func looksLikeText(key string) bool {
	data, err := base64.StdEncoding.DecodeString(strings.TrimSpace(key))
	return err == nil && len(data) >= 16 && !slices.ContainsFunc(data, func(b byte) bool { return (b < ' ' || b > '~') && b != '\n' && b != '\r' })
}

func rpcKeys(name string) []string {
	return []string{"tls.internal_rpc." + name, "tls.defaults." + name, name}
}

// incomingKeys returns the keys that control whether a port requires client certificates. The first
// key that is set takes precedence, as in Consul 1.12 and later. Holdfast ignores a flat key that
// is false.
func (a *agent) incomingKeys(block, flat string) []string {
	keys := []string{"tls." + block + ".verify_incoming", flat, "tls.defaults.verify_incoming", "verify_incoming"}
	if a.x.isDropIn && !a.on(flat) {
		return slices.Delete(keys, 1, 2)
	}
	return keys
}

// requireCertificates suggests a fix that enables verify_incoming for the port that keys control.
func (a *agent) requireCertificates(keys []string) func(*Finding) {
	if i := slices.IndexFunc(keys, a.has); i >= 0 && a.on(keys[i+1:]...) {
		return change("remove " + keys[i] + ", which overrides verify_incoming")
	}
	return a.suggestFix("verify_incoming", "true")
}

func (a *agent) rpc() {
	if !a.reachable() {
		return
	}
	verify := a.incomingKeys("internal_rpc", "verify_incoming_rpc")
	incoming := a.on(verify...)
	byName := a.on(rpcKeys("verify_server_hostname")...)
	automatic := !a.on("server") && (a.on("auto_encrypt.tls") || a.on("auto_config.enabled"))
	outgoing := a.on(rpcKeys("verify_outgoing")...) || byName || automatic
	given := a.text(append(rpcKeys("ca_file"), rpcKeys("ca_path")...)...) != "" || a.text(rpcKeys("cert_file")...) != ""
	off := func(name string) bool { return a.complete || a.text(rpcKeys(name)...) == "false" }
	if !given && !automatic && !incoming && !outgoing {
		if a.complete {
			a.x.add("consul-rpc-plaintext", a.p.at, "RPC between agents and servers does not use TLS",
				a.suggestFix("ca_file", `"CA.crt"`, "cert_file", `"AGENT.crt"`, "key_file", `"AGENT.key"`, "verify_incoming", "true", "verify_outgoing", "true", "verify_server_hostname", "true"))
		}
		return
	}
	if a.on("server") && !incoming && off("verify_incoming") {
		a.x.add("consul-verify-incoming-off", a.locationOf(verify...), "this server accepts RPC without a client certificate (verify_incoming is off)", a.requireCertificates(verify))
	}
	if !outgoing && off("verify_outgoing") {
		a.x.add("consul-verify-outgoing-off", a.locationOf(rpcKeys("verify_outgoing")...), "this agent connects to servers without TLS (verify_outgoing is off)", a.suggestFix("verify_outgoing", "true"))
	} else if outgoing && !byName && off("verify_server_hostname") {
		a.x.add("consul-verify-hostname-off", a.locationOf(append(rpcKeys("verify_server_hostname"), rpcKeys("verify_outgoing")...)...), "any certificate from the CA is accepted as a server certificate (verify_server_hostname is off)", a.suggestFix("verify_server_hostname", "true"))
	}
}

// open reports whether clients without a token have full access.
func (a *agent) open() bool {
	if a.on("acl.enabled") || a.has("acl_datacenter") && !a.has("acl.enabled") {
		return a.text("acl.default_policy", "acl_default_policy") != "deny"
	}
	return true
}

// served returns the first address of an agent port that is reachable from other hosts.
func (a *agent) served(name, port string) (address, bool) {
	if p := a.text("ports." + name); p != "" {
		port = p
	}
	if n, err := strconv.Atoi(port); err == nil && n <= 0 {
		return address{}, false
	}
	list := a.text("addresses."+name, "client_addr")
	if strings.Contains(list, "{{") {
		return address{host: list, port: port}, true
	}
	for _, host := range strings.Fields(list) {
		if at := addressOf(host); !at.local() {
			at.port = port
			return at, true
		}
	}
	return address{}, false
}

func (a *agent) api() {
	plain, reached := a.served("http", "8500")
	at := a.locationOf("addresses.http", "client_addr")
	if reached && a.complete {
		if a.open() {
			a.x.add("consul-api-plaintext", at, fmt.Sprintf("the HTTP API is served in plaintext at %s and does not require a token", plain))
		} else {
			a.x.add("consul-api-plaintext", at, fmt.Sprintf("the HTTP API is served in plaintext at %s, so tokens can be intercepted", plain), severity(Medium))
		}
	}
	https := a.incomingKeys("https", "verify_incoming_https")
	if tls, ok := a.served("https", "-1"); ok && a.complete && a.open() && !a.on(https...) {
		a.x.add("consul-api-no-auth", a.locationOf("addresses.https", "ports.https"), fmt.Sprintf("the HTTPS API at %s requires neither a client certificate nor a token", tls), a.requireCertificates(https))
	}
	if a.complete && a.on("server") && a.open() && a.reachable() {
		what := "ACLs are disabled"
		if a.on("acl.enabled") {
			what = "ACLs allow all requests by default (default_policy)"
		}
		a.x.add("consul-acl-off", a.locationOf("acl.default_policy", "acl.enabled"), what)
	}
	if policy := []string{"acl.default_policy", "acl_default_policy"}; a.complete && a.open() && a.text(policy...) == "deny" && !a.x.isDropIn {
		a.x.add("setting-ignored", a.locationOf(policy...), "the default policy deny has no effect, because ACLs are not enabled", change("acl { enabled = true }"))
	}
	implicit := []string{"acl.tokens.default", "acl_token"}
	if token := a.text(implicit...); token != "" && !a.open() && token == a.text("acl.tokens.initial_management", "acl.tokens.master", "acl_master_token") {
		a.x.add("consul-acl-off", a.locationOf(implicit...), "the default token is the management token, so requests without a token have full access", change("use a default token with minimal permissions, or remove it"))
	}
	writers := a.text("http_config.allow_write_http_from")
	if a.on("enable_script_checks") && a.open() && (writers == "" || strings.Contains(writers, "/0")) {
		s := Medium
		if reached {
			s = High
		}
		a.x.add("consul-script-checks", a.locationOf("enable_script_checks"), "anyone who can reach the HTTP API can make this agent run arbitrary programs", severity(s))
	}
}

func (a *agent) files() {
	u := forClient
	if a.on("server") {
		u = forServer
	}
	for _, prefix := range []string{"", "tls.defaults.", "tls.internal_rpc.", "tls.https.", "tls.grpc."} {
		file := func(name string) word { return word{a.text(prefix + name), a.locationOf(prefix + name)} }
		a.x.checkKeyPair(a.p, file("cert_file"), file("key_file"), u)
		a.x.checkKeyPair(a.p, file("ca_file"), word{}, forTrust)
	}
}

package doctor

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"

	"go.yaml.in/yaml/v4"

	"holdfast.dev/holdfast/internal/store/k8sencrypt"
)

// kubernetes checks a control plane: its API servers, their EncryptionConfiguration, and etcd.
type kubernetes struct{}

var kubernetesSigns = signs{
	program: regexp.MustCompile(etcdSigns.program.String() + `|^((kube-)?apiserver|kubelet(-wrapper)?)$`),
	name:    regexp.MustCompile(`(?i)etcd|kube-apiserver|kubelet(\.service|$|\s)|hyperkube|\b(k3s|rke2)\b`),
	setting: regexp.MustCompile(etcdSigns.setting.String() + `|--etcd[-_]servers|--authorization[-_]mode|--insecure[-_]bind[-_]address|kind"?: *"?(EncryptionConfig|KubeletConfiguration|ClusterConfiguration)`),
}

func (kubernetes) signs() signs { return kubernetesSigns }

func (k kubernetes) host(x *audit) {
	x.hostDirectory("/etc/kubernetes/manifests")
	x.hostUnits()
	x.hostFile("/var/lib/kubelet/config.yaml")
	x.finish()
	for _, dir := range []string{"/etc/kubernetes/pki", "/etc/kubernetes/pki/etcd"} {
		for _, f := range x.entriesIn(x.onHost(dir)) {
			path := filepath.Join(dir, f.Name())
			switch filepath.Ext(path) {
			case ".crt", ".pem":
				if data, ok := x.optional(x.onHost(path)); ok && isPEM(data) {
					x.certificates(x.onHost(path), data, forInferred)
				}
			case ".key":
				x.readable(location{file: x.onHost(path)}, "the private key")
			}
		}
	}
}

func (k kubernetes) evaluate(x *audit, p *process) {
	switch args := joined(p.args); {
	case among(args, "--version --help -h"):
	case strings.HasPrefix(p.program, "kubelet"):
		k.kubeletCommand(x, p)
	case strings.HasSuffix(p.program, "apiserver") || p.program == "" && strings.Contains(args, "--etcd-servers"):
		k.apiServer(x, p)
	default:
		etcd{}.evaluate(x, p)
	}
}

func (k kubernetes) owns(x *audit, name string, doc *yaml.Node) (func(), bool) {
	examine, ok := map[string]func(*audit, string, *yaml.Node){
		"EncryptionConfiguration": k.encryption, "EncryptionConfig": k.encryption, "KubeletConfiguration": k.kubelet,
		"ClusterConfiguration": k.kubeadm, "InitConfiguration": k.joining, "JoinConfiguration": k.joining,
	}[textOf(in(doc, "kind"))]
	if !ok {
		return etcd{}.owns(x, name, doc)
	}
	return func() {
		x.outcomes++
		examine(x, name, doc)
	}, true
}

// kubeadm checks the cluster that kubeadm would create from a configuration.
func (k kubernetes) kubeadm(x *audit, name string, doc *yaml.Node) {
	extra := cmp.Or(in(doc, "apiServer", "extraArgs"), in(doc, "apiServerExtraArgs"), &yaml.Node{Line: doc.Line})
	p := x.flagsProcess(name, extra)
	if flags := flagsOf(p.args); flags["authorization-mode"] == nil && flags["authorization-config"] == nil {
		p.args = append(p.args, word{"--authorization-mode=Node,RBAC", p.at})
	}
	for _, e := range itemsOf(in(doc, "etcd", "external", "endpoints")) {
		p.args = append(p.args, word{"--etcd-servers=" + textOf(e), location{name, e.Line}})
	}
	k.apiServer(x, p)
	if examine, ok := (etcd{}).owns(x, name, doc); ok {
		examine()
	}
}

// joining checks how nodes join a kubeadm cluster.
func (k kubernetes) joining(x *audit, name string, doc *yaml.Node) {
	tokens := []*yaml.Node{in(doc, "discovery", "bootstrapToken", "token"), in(doc, "discovery", "tlsBootstrapToken")}
	for _, t := range itemsOf(in(doc, "bootstrapTokens")) {
		tokens = append(tokens, in(t, "token"))
	}
	for _, t := range tokens {
		if textOf(t) == "abcdef.0123456789abcdef" {
			x.add("known-key", location{name, t.Line}, "the bootstrap token is the example from the documentation, so anyone who can reach the API server can join as a node", change("kubeadm token create"))
		}
	}
	if skip := in(doc, "discovery", "bootstrapToken", "unsafeSkipCAVerification"); textOf(skip) == "true" {
		x.add("kube-join-unverified", location{name, skip.Line}, "this node joins without verifying the control plane")
	}
}

// variables checks options stored in environment variables, as in the configuration files of some
// distributions.
func (k kubernetes) variables(x *audit, p *process) {
	if options := p.options(); flagsOf(options)["etcd-servers"] != nil {
		p.args = options
		k.apiServer(x, p)
		return
	}
	etcd{}.variables(x, p)
}

// referenced returns the first document in a file that a process references.
func (x *audit) referenced(p *process, ref word) (name string, doc *yaml.Node) {
	name, data, ok := x.readRequired(p, ref)
	if !ok || !x.rendered(name, data) {
		return "", nil
	}
	docs, ok := x.documentsOf(name, data)
	if ok && len(docs) == 0 {
		x.addUnevaluated(notRead, location{file: name}, "the file is empty")
	}
	return name, cmp.Or(append(docs, nil)...)
}

// apiServer checks the options of a kube-apiserver. For a repeated flag, the last value applies,
// except that lists are concatenated.
func (k kubernetes) apiServer(x *audit, p *process) {
	x.outcomes++
	defer x.reportGaps(p, "this API server")
	p.resolveArguments()
	flags, set, complete := flagsOf(p.args), map[string]word{}, len(p.missing) == 0
	for name, values := range flags {
		set[name] = last(values)
	}
	if config := cmp.Or(set["encryption-provider-config"], set["experimental-encryption-provider-config"]); config.text != "" {
		if name, doc := x.referenced(p, config); doc != nil {
			k.encryption(x, name, doc)
		}
	} else if complete {
		x.add("kube-secrets-plaintext", p.at, "this API server stores Secrets in etcd in plaintext (--encryption-provider-config is not set)")
	}
	for _, modes := range flags["authorization-mode"] {
		for mode := range strings.SplitSeq(modes.text, ",") {
			if x.requireKnown(among(mode, "AlwaysAllow AlwaysDeny ABAC Webhook RBAC Node"), "--authorization-mode", modes) && mode == "AlwaysAllow" {
				x.add("kube-always-allow", modes.at, "--authorization-mode includes AlwaysAllow")
			}
		}
	}
	if config := set["authorization-config"]; config.text != "" {
		name, doc := x.referenced(p, config)
		for _, authorizer := range itemsOf(in(doc, "authorizers")) {
			if textOf(in(authorizer, "type")) == "AlwaysAllow" {
				x.add("kube-always-allow", location{name, authorizer.Line}, "an authorizer has the type AlwaysAllow", change("remove this authorizer"))
			}
		}
	} else if flags["authorization-mode"] == nil && complete {
		x.add("kube-always-allow", p.at, "--authorization-mode is not set and defaults to AlwaysAllow")
	}
	if bind := cmp.Or(set["insecure-bind-address"], set["address"]); bind.text != "" && !addressOf(bind.text).local() && set["insecure-port"].text != "0" {
		x.add("kube-insecure-port", bind.at, "the API is served without TLS or authentication at "+addressOf(bind.text).String())
	}
	for _, servers := range flags["etcd-servers"] {
		for _, a := range addressesOf(servers.text) {
			if x.requireKnown(among(a.scheme, "http https unix unixs"), "--etcd-servers", servers) && a.scheme == "http" && !a.local() {
				x.add("kube-etcd-plaintext", servers.at, "the API server connects to etcd in plaintext at "+a.String(),
					change("--etcd-servers="+withTLS(servers.text)+"  --etcd-cafile=CA.crt  --etcd-certfile=CLIENT.crt  --etcd-keyfile=CLIENT.key"))
				break
			}
		}
	}
	x.checkKeyPair(p, set["tls-cert-file"], set["tls-private-key-file"], forServer)
	x.checkKeyPair(p, set["etcd-certfile"], set["etcd-keyfile"], forClient)
	x.checkKeyPair(p, set["kubelet-client-certificate"], set["kubelet-client-key"], forClient)
	x.checkKeyPair(p, set["client-ca-file"], word{}, forTrust)
	x.secret(p, set["service-account-signing-key-file"], "the service account signing key")
}

// encryption checks an EncryptionConfiguration.
func (k kubernetes) encryption(x *audit, name string, doc *yaml.Node) {
	data := x.contents[name]
	alone := len(x.parsed[name]) == 1 && x.parsed[name][0] == doc
	keys, open := false, false
	covered := map[string]*yaml.Node{} // the first provider of each resource
	for _, rule := range itemsOf(in(doc, "resources")) {
		providers := itemsOf(in(rule, "providers"))
		if len(providers) == 0 {
			continue
		}
		for _, r := range itemsOf(in(rule, "resources")) {
			if _, there := covered[textOf(r)]; !there && x.requireKnown(!unresolved(textOf(r)), "resources", wordOf(name, r)) {
				covered[textOf(r)] = providers[0]
			}
		}
		for _, provider := range providers {
			for _, kind := range []string{"aescbc", "aesgcm", "secretbox"} {
				for _, key := range itemsOf(in(provider, kind, "keys")) {
					keys = true
					secret := in(key, "secret")
					open = open || k.placeholder(textOf(secret))
					if secret != nil && looksLikeText(textOf(secret)) {
						x.add("known-key", location{name, secret.Line}, fmt.Sprintf("the key %s is base64-encoded text instead of random bytes", textOf(in(key, "name"))))
					}
				}
			}
		}
	}
	k.secretsIn(x, name, doc, covered)
	if keys {
		x.readable(location{file: name}, "the keys that encrypt Secrets")
	}
	if alone && !open { // also report a file that kube-apiserver would reject
		if _, err := k8sencrypt.Parse(data); err != nil && !errors.Is(err, k8sencrypt.ErrKMS) {
			text := regexp.MustCompile(`field (\S+) not found in type \S+`).ReplaceAllString(err.Error(), "unknown field $1")
			x.addUnevaluated(notRead, location{file: name}, "kube-apiserver would reject this file: "+text)
		}
	}
}

// placeholder reports whether a key has yet to be filled in.
func (k kubernetes) placeholder(secret string) bool {
	return unresolved(secret) || strings.ContainsAny(secret, "<>[] ") || strings.Trim(secret, "=") == ""
}

// secretsIn checks how Secrets are stored.
func (k kubernetes) secretsIn(x *audit, name string, doc *yaml.Node, covered map[string]*yaml.Node) {
	at := location{name, doc.Line}
	var first *yaml.Node
	for _, resource := range []string{"secrets", "*.", "*.*"} {
		if first == nil {
			first = covered[resource]
		}
	}
	switch {
	case first == nil:
		x.add("kube-secrets-not-covered", at, "no rule covers secrets, so they are stored in plaintext")
	case in(first, "identity") != nil:
		x.add("kube-identity-first", location{name, first.Line}, "identity is the first provider for secrets, so new Secrets are stored in plaintext")
	case in(first, "aescbc") != nil:
		x.add("kube-aescbc", location{name, first.Line}, "secrets are encrypted with aescbc, which does not detect tampering")
	}
}

// kubelet checks a standalone KubeletConfiguration.
func (k kubernetes) kubelet(x *audit, name string, doc *yaml.Node) {
	k.kubeletSettings(x, kubeletFile(name, doc))
}

// kubeletFile returns the settings in a KubeletConfiguration, keyed by the equivalent flag names.
func kubeletFile(name string, doc *yaml.Node) map[string]word {
	return map[string]word{
		"anonymous-auth":     wordOf(name, in(doc, "authentication", "anonymous", "enabled")),
		"authorization-mode": wordOf(name, in(doc, "authorization", "mode")),
		"read-only-port":     wordOf(name, in(doc, "readOnlyPort")),
	}
}

// kubeletCommand checks a kubelet command line. Without --config, the kubelet's defaults are
// insecure.
func (k kubernetes) kubeletCommand(x *audit, p *process) {
	x.outcomes++
	defer x.reportGaps(p, "this kubelet")
	p.resolveArguments()
	flags, set := flagsOf(p.args), map[string]word{}
	if config := last(flags["config"]); config.text != "" {
		set = kubeletFile(x.referenced(p, config))
	} else if len(p.missing) == 0 {
		set = map[string]word{"anonymous-auth": {"true", p.at}, "authorization-mode": {"AlwaysAllow", p.at}, "read-only-port": {"10255", p.at}}
	}
	if dir := last(flags["config-dir"]); dir.text != "" {
		p.addGap(notUnderstood, "the drop-ins in "+dir.text)
	}
	for name, values := range flags {
		set[name] = last(values)
	}
	k.kubeletSettings(x, set)
}

func (k kubernetes) kubeletSettings(x *audit, set map[string]word) {
	for _, name := range []string{"anonymous-auth", "authorization-mode", "read-only-port"} {
		if !x.requireKnown(!unresolved(set[name].text), name, set[name]) {
			delete(set, name)
		}
	}
	if mode := set["authorization-mode"]; mode.text == "AlwaysAllow" && among(strings.ToLower(set["anonymous-auth"].text), "true yes on 1") {
		x.add("kubelet-open", mode.at, "this kubelet allows unauthenticated clients to run commands in its containers")
	}
	if port := set["read-only-port"]; port.text != "0" && port.text != "" {
		x.add("kubelet-read-only-port", port.at, "the kubelet exposes pod information without TLS or authentication on port "+port.text)
	}
}

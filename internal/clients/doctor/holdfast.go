package doctor

import (
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/contexts"
)

// holdfast checks the configuration of Holdfast members and agents. `holdfast status` covers the
// state of a running member.
type holdfast struct{}

var holdfastSigns = signs{
	program: regexp.MustCompile(`^holdfast$`),
	name:    regexp.MustCompile(`(?i)holdfast`),
	setting: regexp.MustCompile(`holdfast["',\s]+(server|etcd|consul["',\s]+agent)["',\s]+-|-insecure-allow-plaintext`),
}

func (holdfast) signs() signs { return holdfastSigns }

func (holdfast) variables(*audit, *process) {}

// owns recognizes the configuration file of `holdfast server`, either by its name or because the
// user passed it explicitly and it matches no other format.
func (h holdfast) owns(x *audit, name string, doc *yaml.Node) (func(), bool) {
	own := (slices.Contains(x.o.Files, name) || strings.HasPrefix(filepath.Base(name), "holdfast.")) && in(doc, "kind") == nil && !isCompose(doc)
	return func() { h.settings(x, x.hostProcess(location{name, 1}), name, x.contents[name]) }, own
}

func (h holdfast) host(x *audit) {
	x.hostUnits()
	if name := x.onHost("/etc/holdfast/holdfast.yaml"); !x.used[name] {
		if data, ok := x.optional(name); ok {
			h.settings(x, x.hostProcess(location{name, 1}), name, data)
		}
	}
	dirs := []string{x.onHost("/etc/holdfast"), x.onHost("/root/.config/holdfast"), x.onHost("/var/lib/holdfast/.config/holdfast")}
	if dir, err := contexts.UserDir(); err == nil && x.o.Root == "" {
		dirs = append(dirs, filepath.Join(dir, "holdfast"))
	}
	for _, dir := range dirs {
		x.keysBelow(dir, 4)
	}
	h.hostKeys(x, dirs[1:])
}

// keysBelow checks the permissions of the key files in a directory tree.
func (x *audit) keysBelow(dir string, depth int) {
	if depth == 0 {
		return
	}
	for _, f := range x.entriesIn(dir) {
		name := filepath.Join(dir, f.Name())
		if strings.Contains(f.Name(), "key") || strings.HasSuffix(name, ".kek") {
			x.outcomes++
		}
		switch {
		case f.IsDir():
			x.keysBelow(name, depth-1)
		case strings.HasSuffix(name, ".kek") || f.Name() == "sealing.key": // the second name is used by the OS packages
			x.readable(location{file: name}, "the key encryption key (KEK) for the data directory")
		case strings.Contains(f.Name(), "key"):
			x.readable(location{file: name}, "a client's private key")
		}
	}
}

// notInHoldfast lists the findings that do not apply to Holdfast, because it rejects, lacks or
// compensates for the setting.
var notInHoldfast = []string{"consul-gossip-verify-off", "consul-verify-outgoing-off", "etcd-auth-implied", "etcd-auth-public-cas"}

// evaluate checks a holdfast command.
func (h holdfast) evaluate(x *audit, p *process) {
	x.isDropIn = true
	defer func() { x.isDropIn = false }()
	if len(p.args) == 0 {
		return
	}
	command, reported := p.args[0].text, 0
	switch p.program, p.args = command, p.args[1:]; {
	case command == "etcd":
		etcd{}.evaluate(x, p)
		reported = len(p.missing)
	case command == "consul":
		consul{}.evaluate(x, p)
		reported = len(p.missing)
	case unresolved(command):
		p.addGap(notResolved, variableName(command))
		fallthrough
	default:
		x.outcomes++
		p.resolveArguments()
		p.readsEnvironment()
	}
	p.missing = p.missing[reported:]
	defer x.reportGaps(p, "this command")
	for i, w := range p.args {
		name, value, hasValue := strings.Cut(strings.TrimLeft(w.text, "-"), "=")
		if !strings.HasPrefix(w.text, "-") {
			continue
		}
		if !hasValue && i+1 < len(p.args) {
			value = p.args[i+1].text
		}
		switch name {
		case "join":
			if value != "" && !unresolved(value) {
				x.add("secret-in-arguments", w.at, "a join token is passed on the command line", change("--join-file=FILE"))
			}
		case "insecure-allow-plaintext":
			x.add("holdfast-plaintext-allowed", w.at, "this agent allows plaintext traffic to other hosts")
		case "seal-kek":
			h.sealingKey(x, p, word{value, w.at})
		case "encryption-provider-config":
			if file, doc := x.referenced(p, word{value, w.at}); doc != nil {
				kubernetes{}.encryption(x, file, doc)
			}
		case "config":
			if command != "server" {
				continue
			}
			if file, data, ok := x.readRequired(p, word{value, w.at}); ok {
				h.settings(x, p, file, data)
			}
		}
	}
	if w, ok := p.env["HOLDFAST_JOIN"]; ok && w.text != "" && !p.view.inside {
		x.add("secret-in-arguments", w.at, "a join token is in the unit's environment, which every local user can read", change("--join-file=FILE"))
	}
}

// sealingKey checks where the key encryption key (KEK) is stored.
func (h holdfast) sealingKey(x *audit, p *process, w word) {
	kind, at, _ := strings.Cut(w.text, ":")
	switch kind {
	case "file", "passphrase-file", "recovery-file":
		x.secret(p, word{at, w.at}, "the key encryption key (KEK) for the data directory")
	case "transit":
		h.transitSecrets(x, p, word{at, w.at})
	case "env":
		v, ok := p.env[at]
		if _, _, err := (config.Seal{KEK: v.text}).Source(); err == nil { // the variable holds a location, not a key
			if first, _, _ := strings.Cut(v.text, "\n"); !strings.HasPrefix(first, "env:") {
				h.sealingKey(x, p, word{first, v.at})
			}
		} else if ok && !p.view.inside {
			x.add("secret-in-arguments", v.at, "the key encryption key (KEK) is in the unit's environment, which every local user can read", change("LoadCredentialEncrypted=holdfast:FILE  and  --seal-kek=credential:holdfast"))
		}
	}
}

// transitSecrets checks where the credentials for a transit engine are stored.
func (holdfast) transitSecrets(x *audit, p *process, w word) {
	_, options, _ := strings.Cut(w.text, "?")
	for option := range strings.SplitSeq(options, "&") {
		if name, file, _ := strings.Cut(option, "="); name == "token-file" || name == "key-file" {
			x.secret(p, word{file, w.at}, "the credentials for the key provider")
		}
	}
	for _, name := range []string{"BAO_TOKEN", "VAULT_TOKEN"} {
		if v, ok := p.env[name]; ok && v.text != "" && !p.view.inside {
			x.add("secret-in-arguments", v.at, "the token for the key provider is in the unit's environment, which every local user can read", change("the option token-file=FILE in the key location"))
		}
	}
}

// quotedValue matches the values quoted in YAML parser errors, which may be secrets.
var quotedValue = regexp.MustCompile("`[^`]*`")

// settings checks the configuration file of `holdfast server`.
func (h holdfast) settings(x *audit, p *process, name string, data []byte) {
	x.outcomes++
	c := config.Server()
	if err := c.Read(data); err != nil {
		x.addUnevaluated(notRead, location{file: name}, quotedValue.ReplaceAllString(err.Error(), "a value"))
		return
	}
	if _, err := c.Validate(); err != nil {
		x.addUnevaluated(notRead, location{file: name}, err.Error()+"; `holdfast server` cannot start with this file")
	}
	if c.Join != "" {
		x.readable(location{file: name}, "the join token")
	}
	if c.Seal.KEK != "" {
		h.sealingKey(x, p, word{c.Seal.KEK, location{file: name}})
	}
}

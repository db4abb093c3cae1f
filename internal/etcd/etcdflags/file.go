package etcdflags

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v4"

	"holdfast.dev/holdfast/internal/base/userfile"
)

// fromFile resets all settings to their defaults and reads the configuration file, which replaces
// etcd's flags and variables.
func (p *parser) fromFile(env map[string]string) error {
	ownValues := p.ownValues(env)
	file, running := p.file, p.messages[:1]
	p.reset()
	p.file, p.messages = file, running
	data, err := p.o.ReadFile(p.file)
	if err != nil {
		return err
	}
	if err := p.readFile(data); err != nil {
		return fmt.Errorf("%s: %w", p.file, err)
	}
	p.note(slog.LevelInfo, "loaded server configuration, other configuration command line flags and environment variables will be ignored if provided", slog.String("path", p.file))
	return p.setOwn(ownValues)
}

func (p *parser) readFile(data []byte) error {
	data, err := userfile.Text(data)
	if err != nil {
		return err
	}
	docs, err := userfile.ForeignYAML(data)
	if err == nil && (len(docs) == 0 || docs[0].Kind == yaml.MappingNode && len(docs[0].Content) == 0) {
		p.note(slog.LevelWarn, "the configuration file is empty, so the defaults apply", slog.String("path", p.file))
	}
	if len(docs) == 0 {
		return err
	}
	first := docs[0]
	if first.Kind != yaml.MappingNode {
		return fmt.Errorf("line %d: the file must be a mapping of keys to values", first.Line)
	}
	if head := strings.SplitAfterN(string(data), "\n", first.Line); strings.Count("\n"+strings.Join(head[:len(head)-1], ""), "\n---") > 1 {
		return fmt.Errorf("line %d: the first YAML document is empty, and etcd ignores later documents; remove the --- above this line", first.Line)
	}
	const ignored = "only the first YAML document of the configuration file has an effect"
	switch {
	case len(docs) > 1:
		p.note(slog.LevelWarn, ignored, slog.Int("line", docs[1].Line), slog.String("hint", "remove the --- above this line"))
	case err != nil:
		p.note(slog.LevelWarn, ignored, slog.Any("error", err))
	}
	return p.eachKey(first, p.fileKey)
}

// eachKey calls visit for each key of a mapping, in lower case, because etcd ignores the case of
// keys.
func (p *parser) eachKey(n *yaml.Node, visit func(key string, value *yaml.Node) error) error {
	if n.Kind != yaml.MappingNode {
		if userfile.IsNull(n) {
			return nil
		}
		return fmt.Errorf("line %d: expected a mapping", n.Line)
	}
	entries, err := userfile.Entries(n)
	if err != nil {
		return err
	}
	counts := map[string]int{} // for each key, the index of the entry that takes effect
	for i, e := range entries {
		name := strings.ToLower(e.Key.Value)
		_, twice := counts[name]
		if twice && e.Merged {
			continue
		}
		if counts[name] = i; twice || e.Repeated {
			p.note(slog.LevelWarn, fmt.Sprintf("%s is given twice in the configuration file; using the last value", name), slog.Int("line", e.Key.Line))
		}
	}
	for i, e := range entries {
		name := strings.ToLower(e.Key.Value)
		if counts[name] != i {
			continue
		}
		if err := visit(name, e.Value); err != nil {
			if _, ok := errors.AsType[*lineError](err); ok {
				return err // already has a line number from a nested mapping
			}
			return &lineError{line: e.Key.Line, err: err}
		}
	}
	return nil
}

// lineError is an error annotated with a line number in the configuration file.
type lineError struct {
	line int
	err  error
}

func (e *lineError) Error() string { return fmt.Sprintf("line %d: %v", e.line, e.err) }
func (e *lineError) Unwrap() error { return e.err }

func (p *parser) fileKey(key string, value *yaml.Node) error {
	switch key {
	case "client-transport-security":
		return p.eachKey(value, func(k string, v *yaml.Node) error { return p.tlsKey("", k, v) })
	case "peer-transport-security":
		if value.Kind != yaml.MappingNode && !userfile.IsNull(value) {
			return errors.New("invalid peer-transport-security")
		}
		return p.eachKey(value, func(k string, v *yaml.Node) error { return p.tlsKey("peer-", k, v) })
	case "discovery-config":
		return p.eachKey(value, p.discoveryKey)
	case "socket-options":
		return p.eachKey(value, func(k string, v *yaml.Node) error {
			if k != "reuse-port" && k != "reuse-address" {
				return p.unknownKey("socket-options."+k, v)
			}
			return p.setKey("socket-"+k, v)
		})
	case "discovery-fallback": // the sample file of etcd 3.5 has the value proxy
		if value.Value != "exit" {
			p.note(slog.LevelWarn, "discovery-fallback has no effect: if discovery fails, the member exits")
		}
		return nil
	}
	if _, ok := p.bindings[key]; ok {
		return p.setKey(key, value)
	}
	for _, a := range aliases() {
		if a.old == key {
			if s, err := scalar(value); !userfile.IsNull(value) && !p.explicit[a.name] && (err != nil || (&aliasValue{p: p, alias: a}).Set(p.defaultToNanoseconds(a.name, s)) != nil) {
				p.note(slog.LevelWarn, fmt.Sprintf("%s in the configuration file has no effect: it was removed in etcd 3.7, and its value is invalid", key))
			}
			return nil
		}
	}
	if _, ok := removed()[key]; ok {
		p.removedKey(key, value)
		return nil
	}
	return p.unknownKey(key, value)
}

// removedKey logs and records the key of a removed flag.
func (p *parser) removedKey(name string, value *yaml.Node) {
	p.note(slog.LevelWarn, fmt.Sprintf("%s in the configuration file has no effect: %s", name, removed()[name]))
	if s, err := scalar(value); !userfile.IsNull(value) && (s != "" || err != nil) {
		p.removedKeys = append(p.removedKeys, name)
	}
}

// unknownKey logs a key that etcd ignores. A key with a YAML anchor is not logged, because other
// keys refer to it.
func (p *parser) unknownKey(key string, value *yaml.Node) error {
	if value.Anchor != "" {
		return nil
	}
	text := fmt.Sprintf("unknown key %q in the configuration file has no effect", key)
	section, name := "", key
	if i := strings.LastIndexByte(key, '.'); i >= 0 {
		section, name = key[:i+1], key[i+1:]
	}
	if near := strings.ReplaceAll(name, "_", "-"); near != name {
		text += fmt.Sprintf("; did you mean %q?", section+near)
	}
	p.note(slog.LevelWarn, text, slog.Int("line", value.Line))
	return nil
}

// setKey sets the named flag. A null value keeps the default.
func (p *parser) setKey(name string, n *yaml.Node) error {
	if userfile.IsNull(n) {
		if name == "data-dir" && n.Value == "~" {
			p.note(slog.LevelWarn, "data-dir: ~ means null in YAML, so the key has no effect: use a path such as ~/default.etcd", slog.Int("line", n.Line))
		}
		return nil
	}
	s, err := scalar(n)
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	s = p.defaultToNanoseconds(name, s)
	b := p.bindings[name]
	if u, ok := b.(*unbound); ok && s == "" && u.check != nil {
		return nil // an empty string for a number or a choice means the default
	}
	if s == "" && keepsDefault(name) {
		return nil
	}
	if p.inspected != nil {
		if other, ok := normalizeYAMLScalar(n); ok && isBool(s) != nil {
			s = other
		}
		p.inspected[name] = Setting{Value: s, Arg: -1, Line: n.Line}
		return nil
	}
	if err := b.Set(s); err != nil {
		if other, ok := normalizeYAMLScalar(n); !ok || b.Set(other) != nil {
			return fmt.Errorf("invalid value %q for %s: %s", redact(name, s), name, redact(name, err.Error()))
		}
	}
	p.explicit[name] = true
	return nil
}

// keepsDefault reports whether an empty string for a key means "not set" in etcd.
func keepsDefault(name string) bool {
	switch name {
	case "initial-cluster-state", "auto-compaction-mode", "auto-compaction-retention", "cors", "host-whitelist", "tls-min-version",
		"log-outputs", "log-level", "log-format", "auth-token", "metrics", "initial-advertise-peer-urls", "advertise-client-urls",
		"listen-peer-urls", "listen-client-urls", "self-signed-cert-validity":
		return true
	}
	return false
}

// scalar returns a scalar's text, or a list's elements joined with commas.
func scalar(n *yaml.Node) (string, error) {
	switch n.Kind {
	case yaml.ScalarNode:
		return n.Value, nil
	case yaml.SequenceNode:
		var parts []string
		for _, e := range n.Content {
			if e = cmp.Or(e.Alias, e); e.Kind != yaml.ScalarNode {
				return "", errors.New("expected a list of scalar values")
			}
			parts = append(parts, e.Value)
		}
		return strings.Join(parts, ","), nil
	}
	return "", errors.New("expected a scalar value or a list of scalar values")
}

// defaultToNanoseconds interprets a duration without a unit as nanoseconds, as etcd does in its
// configuration file.
func (p *parser) defaultToNanoseconds(name, s string) string {
	d, isField := p.bindings[name].(interface{ bareUnit() time.Duration })
	isDuration := isField && d.bareUnit() != 0
	switch name {
	case "backend-batch-interval", "compact-hash-check-time", "downgrade-check-time":
		isDuration = true
	}
	if n, err := strconv.ParseInt(s, 10, 64); isDuration && err == nil {
		if n > 0 && n < int64(time.Millisecond) {
			p.note(slog.LevelWarn, fmt.Sprintf("%s: a number without a unit means nanoseconds in the configuration file, as in etcd: add a unit, such as %ds", name, n))
		}
		return time.Duration(n).String()
	}
	return s
}

// tlsKey reads one key of a transport-security section.
func (p *parser) tlsKey(prefix, key string, n *yaml.Node) error {
	name, section := prefix+key, "peer-transport-security"
	if prefix == "" {
		section = "client-transport-security"
	}
	switch key {
	case "cert-file", "key-file", "client-cert-file", "client-key-file", "client-cert-auth", "trusted-ca-file", "auto-tls":
	case "crl-file":
		if name = "peer-crl-file"; prefix == "" {
			name = "client-crl-file"
		}
	case "allowed-cn", "allowed-cns":
		if name = "peer-cert-allowed-cn"; prefix == "" {
			name = "client-cert-allowed-cn"
		}
	case "allowed-hostname", "allowed-hostnames":
		if name = "peer-cert-allowed-hostname"; prefix == "" {
			name = "client-cert-allowed-hostname"
		}
	case "skip-client-san-verification":
		if prefix == "" {
			p.note(slog.LevelWarn, "client-transport-security.skip-client-san-verification has no effect: client addresses are never compared with their certificates")
			return nil
		}
		name = "peer-skip-client-san-verification"
	case "ca-file":
		p.removedKey(name, n)
		return nil
	default:
		return p.unknownKey(section+"."+key, n)
	}
	return p.setKey(name, n)
}

// discoveryKey reads one key of discovery-config.
func (p *parser) discoveryKey(key string, n *yaml.Node) error {
	switch key {
	case "token", "endpoints", "dial-timeout", "request-timeout", "keepalive-time", "keepalive-timeout":
		return p.setKey("discovery-"+key, n)
	case "max-request-bytes", "max-recv-bytes":
		p.note(slog.LevelWarn, "discovery-config."+key+" has no effect: discovery messages are small")
		return nil
	case "client": // etcd nests all discovery settings except the token under this key
		return p.eachKey(n, p.discoveryKey)
	case "secure":
		return p.eachKey(n, func(k string, v *yaml.Node) error {
			switch k {
			case "cert", "key", "cacert", "insecure-transport", "insecure-skip-tls-verify":
				return p.setKey("discovery-"+k, v)
			}
			return p.unknownKey("discovery-config.secure."+k, v)
		})
	case "auth":
		return p.eachKey(n, func(k string, v *yaml.Node) error {
			switch k {
			case "username":
				return p.setKey("discovery-user", v)
			case "password":
				return p.setKey("discovery-password", v)
			}
			return p.unknownKey("discovery-config.auth."+k, v)
		})
	}
	return p.unknownKey("discovery-config."+key, n)
}

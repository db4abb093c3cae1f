package etcdflags

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
)

func environ(list []string) map[string]string {
	m := map[string]string{}
	for _, kv := range list {
		if k, v, ok := strings.Cut(kv, "="); ok {
			m[k] = v
		}
	}
	return m
}

// variable returns the name of the environment variable for a flag.
func variable(flag string) string {
	return envPrefix + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}

// fromEnv sets flags that are not on the command line from ETCD_* variables. A variable that
// matches no flag may belong to another program or an earlier release, so such a variable is logged
// and ignored.
func (p *parser) fromEnv(env map[string]string) error {
	used := map[string]bool{"ETCD_CONFIG_FILE": true, "ETCD_UNSUPPORTED_ARCH": true, "ETCD_VERIFY": true}
	if env["ETCD_VERSION"] != "" {
		p.note(slog.LevelWarn, "cannot set special environment variable", slog.String("key", "ETCD_VERSION"))
		used["ETCD_VERSION"] = true
	}
	var failed error
	shadowed := ""
	for _, name := range slices.Sorted(maps.Keys(p.specs)) {
		key := variable(name)
		value, isSet := env[key]
		if !isSet || used[key] {
			continue
		}
		used[key] = true
		switch {
		case p.explicit[name] && (name == "discovery" || name == "discovery-proxy") && (value == "" || p.bindings[name].String() == ""):
			// Units pass --discovery=${ETCD_DISCOVERY} even if the variable is empty.
			if value != "" {
				p.note(slog.LevelWarn, fmt.Sprintf("%s has no effect, because the command line has an empty --%s", key, name))
			}
		case p.explicit[name]:
			if shadowed == "" {
				shadowed = key
			}
		case value != "":
			failed = errors.Join(failed, p.setVariable(name, key, value))
		}
	}
	if failed != nil {
		return failed
	}
	if shadowed != "" {
		return &ShadowedError{Variable: shadowed}
	}
	for _, a := range aliases() { // etcd ignores these old names, so an invalid value or a conflict with the new name is not an error
		key := variable(a.old)
		if env[key] == "" || p.explicit[a.name] || p.explicit[a.old] {
			continue
		}
		if err := p.setVariable(a.old, key, env[key]); err == nil {
			used[key] = true
		}
	}
	p.warnUnknownVariables(env, used)
	return nil
}

// setVariable sets a flag to the value of its variable.
func (p *parser) setVariable(name, key, value string) error {
	if err := p.set.Set(name, value); err != nil {
		hint := ""
		if strings.Trim(value, `"'`) != value {
			hint = " (the quotes are part of the value: remove them)"
		}
		return fmt.Errorf("invalid value %q for %s: %s%s", redact(name, value), key, redact(name, err.Error()), hint)
	}
	p.explicit[name] = true
	p.note(slog.LevelInfo, "recognized and used environment variable", slog.String("variable-name", key), slog.String("variable-value", redact(name, value)))
	return nil
}

// warnUnknownVariables logs the names of ETCD_* variables that etcd does not recognize either. The
// values are not logged, because they may contain secrets.
func (p *parser) warnUnknownVariables(env map[string]string, used map[string]bool) {
	gone := map[string]string{}
	for name, why := range removed() {
		gone[variable(name)] = why
	}
	for _, key := range slices.Sorted(maps.Keys(env)) {
		if !strings.HasPrefix(key, envPrefix) || used[key] {
			continue
		}
		attrs := []slog.Attr{slog.String("environment-variable", key)}
		if why := gone[key]; why != "" && env[key] != "" {
			attrs = append(attrs, slog.String("hint", "if this variable is intended for etcd: "+why))
		}
		p.note(slog.LevelWarn, "unrecognized environment variable", attrs...)
	}
}

// ShadowedError is returned when a flag and its environment variable are both set.
type ShadowedError struct{ Variable string }

// Error returns the same message as etcd.
func (e *ShadowedError) Error() string {
	return "conflicting environment variable is shadowed by corresponding command-line flag (either unset environment variable or disable flag))"
}

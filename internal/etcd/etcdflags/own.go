package etcdflags

import (
	"flag"
	"fmt"
	"log/slog"
	"maps"
	"slices"

	"holdfast.dev/holdfast/internal/base/config"
)

// kekFlag is the flag for the location of the key encryption key (KEK).
const kekFlag = "seal-kek"

// isOwn reports whether name is a setting that only Holdfast has. etcd's rule that a configuration
// file replaces all flags and variables does not apply to such a setting.
func (p *parser) isOwn(name string) bool {
	s := p.specs[name]
	return s.section == own && s.class == honoured
}

// ownValues returns the values of Holdfast's own flags and variables, after the arguments have been
// parsed. A flag takes precedence over its variable, and an empty value sets nothing.
func (p *parser) ownValues(env map[string]string) map[string]string {
	values := map[string]string{}
	for name := range p.specs {
		if value := env[variable(name)]; p.isOwn(name) && value != "" {
			values[name] = value
		}
	}
	p.set.Visit(func(f *flag.Flag) {
		if value := f.Value.String(); p.isOwn(f.Name) && value != "" {
			values[f.Name] = value
		}
	})
	return values
}

// setOwn applies the result of ownValues on top of the configuration file.
func (p *parser) setOwn(values map[string]string) error {
	if kek := values[kekFlag]; kek != "" && kek != p.config.Seal.KEK {
		p.formerKEK = new(p.config.Seal.KEK)
	}

	for _, name := range slices.Sorted(maps.Keys(values)) {
		if err := p.set.Set(name, values[name]); err != nil { // a flag has been parsed before
			return fmt.Errorf("invalid value %q for %s: %s", redact(name, values[name]), variable(name), redact(name, err.Error()))
		}
		p.explicit[name] = true
		p.note(slog.LevelInfo, "using one of Holdfast's own settings beside the configuration file", slog.String("flag", name))
	}
	return nil
}

// validate expands the paths in the configuration and validates it.
func (p *parser) validate() (warnings []string, err error) {
	if p.formerKEK != nil {
		former := config.Config{Seal: config.Seal{KEK: *p.formerKEK}}
		if _, err := former.ExpandPaths(); err == nil {
			p.formerKEK = &former.Seal.KEK
		}
	}

	literal, err := p.config.ExpandPaths()
	if err != nil {
		return nil, err
	}

	// A member that has ignored a malformed location must still start. A new member rejects the
	// location when it opens its data directory.
	if _, _, err := p.config.Seal.Source(); err != nil && p.formerKEK != nil {
		malformed := p.config.Seal.KEK
		p.config.Seal.KEK = ""
		defer func() { p.config.Seal.KEK = malformed }()
	}
	warnings, err = p.config.Validate()
	return append(literal, warnings...), err
}

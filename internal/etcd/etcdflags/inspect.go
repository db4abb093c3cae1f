package etcdflags

import (
	"fmt"
	"io"
	"strings"
)

// Setting is the value that an etcd invocation gives to one flag, and the source of that value.
type Setting struct {
	Value    string
	Arg      int    // index of the command-line argument, or -1 if not set by an argument
	Variable string // name of the ETCD_* variable, or empty if not set by a variable
	Line     int    // line in the configuration file, or 0 if not set in the file
}

// Settings holds the settings of an etcd invocation, keyed by flag name without the leading
// hyphens.
type Settings struct {
	Set  map[string]Setting
	File string // path of the configuration file, if any, which overrides etcd's arguments and variables
}

// Inspect returns the settings of an invocation without validating them, so that callers can
// examine the configuration of any etcd release. Unknown flags, removed flags and invalid values
// are not errors. A flag takes precedence over its variable, as in etcd before 3.4; later releases
// do not start if both are set. Only o.Environ and o.ReadFile are used. Inspect returns an error
// only if the configuration file cannot be read.
func Inspect(args []string, o Options) (*Settings, error) {
	o.Stdout, o.Stderr = io.Discard, io.Discard
	p := newParser(o)
	s := &Settings{Set: map[string]Setting{}}
	p.inspectArgs(args, s.Set)
	env := environ(o.Environ)
	s.File = s.Set["config-file"].Value
	if s.File == "" {
		s.File = env["ETCD_CONFIG_FILE"]
	}
	if s.File != "" {
		data, err := o.ReadFile(s.File)
		if err != nil {
			return s, err
		}
		given := s.Set
		s.Set = map[string]Setting{}
		p.inspected = s.Set
		if err := p.readFile(data); err != nil {
			return s, fmt.Errorf("%s: %w", s.File, err)
		}
		for name := range p.specs {
			switch key := variable(name); {
			case !p.isOwn(name):
			case given[name].Value != "":
				s.Set[name] = given[name]
			case env[key] != "":
				s.Set[name] = Setting{Value: env[key], Arg: -1, Variable: key}
			}
		}
		return s, nil
	}
	names := map[string]string{} // flag names, keyed by variable name
	for name := range p.specs {
		names[variable(name)] = name
	}
	for name := range removed() {
		names[variable(name)] = name
	}
	for key, name := range names {
		if _, there := s.Set[name]; !there && env[key] != "" {
			s.Set[name] = Setting{Value: env[key], Arg: -1, Variable: key}
		}
	}
	return s, nil
}

// inspectArgs parses arguments as package flag does, but skips any that package flag would reject.
func (p *parser) inspectArgs(args []string, set map[string]Setting) {
	for i := 0; i < len(args); i++ {
		name, ok := strings.CutPrefix(args[i], "-")
		if !ok {
			continue
		}
		name, value, hasValue := strings.Cut(strings.TrimPrefix(name, "-"), "=")
		at, known := i, p.set.Lookup(name)
		if !hasValue {
			isBool := false
			if known != nil {
				b, ok := known.Value.(interface{ IsBoolFlag() bool })
				isBool = ok && b.IsBoolFlag()
			}
			switch {
			case isBool:
				value = "true"
			case i+1 < len(args) && (known != nil || !strings.HasPrefix(args[i+1], "-")):
				i++
				value = args[i]
			}
		}
		if known == nil {
			continue
		}
		for _, a := range aliases() {
			if a.old == name && a.gate == "" {
				name = a.name
			}
		}
		set[name] = Setting{Value: value, Arg: at}
	}
}

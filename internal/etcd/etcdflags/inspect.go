package etcdflags

import (
	"fmt"
	"io"
	"strings"
)

// Setting is the text that an invocation of etcd gives to one flag, and where it does so.
type Setting struct {
	Value    string
	Arg      int    // the index of the argument with the flag; -1: it is not from an argument
	Variable string // the ETCD_* variable; empty: it is not from a variable
	Line     int    // the line in the configuration file; 0: it is not from the file
}

// Settings is what an invocation of etcd sets, by the flags' names without hyphens before them.
type Settings struct {
	Set  map[string]Setting
	File string // the configuration file, which replaces all arguments and variables; empty: there is none
}

// Inspect returns the settings of an invocation without judging them, for somebody who looks at the configuration of an etcd of any release:
// a flag that is unknown, removed or has an invalid value is no error. A flag wins over its variable, as in etcd before 3.4; later ones do not
// start with both. Of o only Environ and ReadFile are used. An error means that the configuration file cannot be read.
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
		s.Set = map[string]Setting{}
		p.inspected = s.Set
		if err := p.readFile(data); err != nil {
			return s, fmt.Errorf("%s: %w", s.File, err)
		}
		return s, nil
	}
	names := map[string]string{} // by variable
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

// inspectArgs reads arguments as package flag does, and passes over what it would refuse.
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

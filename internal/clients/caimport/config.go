package caimport

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"holdfast.dev/holdfast/internal/base/userfile"
)

const (
	maxConfig      = 1 << 20 // total bytes in all files, including variable expansion
	maxIncludes    = 100
	defaultSection = "default"
)

// config is an OpenSSL configuration file; see config(5).
type config struct {
	sections map[string]map[string]setting
	env      func(string) (string, bool)
	include  func(name string) error

	section         string
	dollarInNames   bool
	bytes, includes int
}

// setting is one configuration value. An error in a setting is reported only if the value is used,
// because files often reference environment variables that are set only when creating a CSR.
type setting struct {
	value string
	err   error
}

func newConfig(env func(string) (string, bool)) *config {
	return &config{sections: map[string]map[string]setting{defaultSection: {}}, env: env, section: defaultSection}
}

// loadConfig reads a configuration file and the files that it includes.
func loadConfig(name string, env func(string) (string, bool)) (*config, error) {
	c := newConfig(env)
	c.include = func(file string) error {
		if !filepath.IsAbs(file) {
			file = filepath.Join(filepath.Dir(name), file)
		}
		files := []string{file}
		if info, err := os.Stat(file); err == nil && info.IsDir() {
			files = configsIn(file)
		}
		for _, file := range files {
			if c.includes++; c.includes > maxIncludes {
				return fmt.Errorf("%s: more than %d files are included; check for an include cycle", file, maxIncludes)
			}
			text, err := userfile.ReadText(file, maxConfig)
			if err != nil {
				return err
			}
			if err := c.parse(file, string(text)); err != nil {
				return err
			}
		}
		return nil
	}
	return c, c.include(filepath.Base(name))
}

// configsIn lists the files in a directory whose names suggest an OpenSSL configuration.
func configsIn(dir string) (files []string) {
	entries, _ := os.ReadDir(dir) // the caller reports missing files
	for _, e := range entries {
		if ext := filepath.Ext(e.Name()); !e.IsDir() && (ext == ".cnf" || ext == ".conf" || ext == ".cfg") {
			files = append(files, filepath.Join(dir, e.Name()))
		}
	}
	return files
}

func (c *config) parse(file, text string) error {
	c.bytes += len(text)
	var whole strings.Builder
	n := 0
	for line := range strings.Lines(text + "\n\n") {
		n++
		if line = strings.TrimSuffix(line, "\n"); strings.HasSuffix(line, `\`) && !strings.HasSuffix(line, `\\`) {
			whole.WriteString(line[:len(line)-1])
			continue
		}
		whole.WriteString(line)
		if err := c.line(file, n, strings.TrimSpace(whole.String())); err != nil {
			return err
		}
		if whole.Reset(); c.bytes > maxConfig {
			return fmt.Errorf("%s: the configuration has more than %d bytes after expanding variables and includes", file, maxConfig)
		}
	}
	return nil
}

func (c *config) line(file string, n int, line string) error {
	at := func(err error) error { return fmt.Errorf("%s, line %d: %w", file, n, err) }
	if line == "" || line[0] == '#' {
		return nil
	}
	if line[0] == '[' {
		name, _, ok := strings.Cut(line[1:], "]")
		if !ok {
			return at(errors.New("missing closing ]"))
		}
		c.section = strings.TrimSpace(name)
		return nil
	}
	if rest, ok := strings.CutPrefix(line, ".include"); ok {
		name, err := c.expand(strings.TrimLeft(rest, " \t="))
		if err != nil {
			return at(err)
		}
		return c.include(name)
	}
	if rest, ok := strings.CutPrefix(line, ".pragma"); ok {
		if _, value, ok := strings.Cut(rest, "dollarid"); ok {
			value = strings.TrimLeft(value, " \t:")
			c.dollarInNames = strings.HasPrefix(value, "on") || strings.HasPrefix(value, "true")
		}
		return nil
	}
	name, text, ok := strings.Cut(line, "=")
	if !ok {
		return at(errors.New("expected NAME = VALUE, or [ SECTION ]"))
	}
	value, err := c.expand(strings.TrimSpace(text))
	if err != nil && errors.Unwrap(err) == nil { // an error from a referenced variable already has a location
		err = at(err)
	}
	section, name := c.qualified(strings.TrimSpace(name))
	if c.sections[section] == nil {
		c.sections[section] = map[string]setting{}
	}
	c.sections[section][name] = setting{value, err}
	return nil
}

func (c *config) qualified(name string) (section, rest string) {
	if section, rest, ok := strings.Cut(name, "::"); ok {
		return section, rest
	}
	return c.section, name
}

// expand removes quotes, escapes and the trailing comment from a value, and expands its variables.
func (c *config) expand(text string) (string, error) {
	var out []byte
	var quote byte
	kept := 0 // whitespace beyond this offset is trailing and is trimmed
	for i := 0; i < len(text) && c.bytes <= maxConfig; i++ {
		switch b := text[i]; {
		case b == '\\' && i+1 < len(text):
			i++
			if k := strings.IndexByte("nrbt", text[i]); k >= 0 && quote == 0 {
				out = append(out, "\n\r\b\t"[k])
			} else {
				out = append(out, text[i])
			}
		case quote != 0 && b == quote:
			quote = 0
		case quote != 0:
			out = append(out, b)
		case b == '"' || b == '\'':
			quote = b
		case b == '#':
			return string(out[:kept]), nil
		case b == '$' && (!c.dollarInNames || strings.HasPrefix(text[i:], "${") || strings.HasPrefix(text[i:], "$(")):
			name, size := variableAt(text[i+1:])
			s, ok := c.lookup(c.qualified(name))
			if !ok || s.err != nil {
				return "", cmp.Or(s.err, fmt.Errorf("the variable %.64q is not set; define it in the configuration file or, for $ENV::NAME, in the environment", name))
			}
			out, i, c.bytes = append(out, s.value...), i+size, c.bytes+len(s.value)
		default:
			if out = append(out, b); b == ' ' || b == '\t' {
				continue
			}
		}
		kept = len(out)
	}
	return string(out[:kept]), nil
}

// variableAt returns the variable name that follows a $, and the number of bytes that it occupies.
func variableAt(text string) (name string, size int) {
	if strings.HasPrefix(text, "{") || strings.HasPrefix(text, "(") {
		if end := strings.IndexAny(text, "})"); end > 0 {
			return text[1:end], end + 1
		}
	}
	inName := func(r rune) bool {
		return r == '_' || r >= '0' && r <= '9' || r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z'
	}
	rest := strings.TrimLeftFunc(text, inName)
	if after, ok := strings.CutPrefix(rest, "::"); ok {
		rest = strings.TrimLeftFunc(after, inName)
	}
	size = len(text) - len(rest)
	return text[:size], size
}

// lookup looks up a value in the given section, and then in the default section.
func (c *config) lookup(section, name string) (setting, bool) {
	if s, ok := c.sections[section][name]; ok {
		return s, true
	}
	if section == "ENV" {
		if value, ok := c.env(name); ok {
			return setting{value: value}, true
		}
	}
	s, ok := c.sections[defaultSection][name]
	return s, ok
}

// section reads the values of one section and records the first error.
type section struct {
	c    *config
	name string
	err  error
}

func (s *section) get(name string) string { return s.in(s.name, name) }

func (s *section) in(section, name string) string {
	v, _ := s.c.lookup(section, name)
	s.err = cmp.Or(s.err, v.err)
	return v.value
}

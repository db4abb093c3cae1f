package config

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"holdfast.dev/holdfast/internal/base/userfile"
)

// file is a parsed configuration file of `holdfast server`. It is retained so that messages can
// refer to the location of a setting.
type file struct {
	name     string
	settings []setting
}

// setting is a key in the file and its value.
type setting struct {
	section string // empty for a top-level key
	userfile.Entry
}

func (s setting) location() userfile.Key {
	if s.section == "" {
		return userfile.Key{Line: s.Key.Line, Path: s.Key.Value}
	}
	return userfile.Key{Line: s.Key.Line, Path: s.section + "." + s.Key.Value}
}

// ReadFile reads the YAML file of `holdfast server` into c. Settings that are absent from the file
// are left unchanged. An unknown or duplicate key causes an error that names the key.
func (c *Config) ReadFile(path string) error {
	data, err := userfile.ReadConfig(path)
	if err != nil {
		return fmt.Errorf("failed to read the configuration: %w", err)
	}
	if err := c.Read(data); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	c.file = &file{name: path}
	c.Cluster.resolve(path)
	docs, _ := userfile.YAML(data) // Read has already reported any error
	for _, doc := range docs {
		sections, _ := userfile.Entries(doc)
		for _, section := range sections {
			keys, err := userfile.Entries(section.Value)
			if err != nil {
				c.file.settings = append(c.file.settings, setting{"", section})
			}
			for _, key := range keys {
				c.file.settings = append(c.file.settings, setting{section.Key.Value, key})
			}
		}
	}
	c.usePackageDefaults("/")
	return nil
}

// Read is like ReadFile, but takes the content of the file.
func (c *Config) Read(data []byte) error {
	return userfile.DecodeYAMLChecked(data, c, func(key string, value *yaml.Node) error {
		// An empty string would replace the default with the working directory, or with no name. Other
		// keys accept it, because --print-config prints it.
		if (key == "data-dir" || key == "name") && !userfile.IsNull(value) {
			return errors.New("the value is empty; specify a value, or delete the key")
		}
		return nil
	})
}

// warnings returns warnings about values that are valid YAML but probably unintended.
func (f *file) warnings() (warnings []string) {
	if len(f.settings) == 0 {
		return []string{f.name + ": the configuration file is empty, so the defaults apply"}
	}
	for _, s := range f.settings {
		if at := s.location(); at.Path == "data-dir" && s.Value.Value == "~" && s.Value.ShortTag() == "!!null" {
			warnings = append(warnings, fmt.Sprintf("%s: %s: ~ means no value in YAML, so the key has no effect; use a path such as ~/holdfast.data", f.name, at))
		}
	}
	return warnings
}

// locate adds the file name, line and key to a validation error, provided that the file alone
// causes the error. The error is attributed to the first key whose removal eliminates or changes
// the error.
func (f *file) locate(err error) error {
	causes := func(settings []setting) bool {
		c := Server()
		for _, s := range settings {
			var value any = map[string]*yaml.Node{s.Key.Value: expanded(s.Value)}
			if s.section != "" {
				value = map[string]any{s.section: value}
			}
			if text, err := yaml.Marshal(value); err != nil || c.Read(text) != nil {
				return false
			}
		}
		_, again := c.Validate()
		return again != nil && again.Error() == err.Error()
	}
	if !causes(f.settings) {
		return err
	}
	for i, s := range f.settings {
		if !causes(slices.Delete(slices.Clone(f.settings), i, i+1)) {
			return fmt.Errorf("%s: %s: %w", f.name, s.location(), trimmed{err, s.location().Path + ": "})
		}
	}
	return err
}

// expanded returns a copy of n without aliases.
func expanded(n *yaml.Node) *yaml.Node {
	if n.Kind == yaml.AliasNode {
		return expanded(n.Alias)
	}
	out := &yaml.Node{Kind: n.Kind, Tag: n.Tag, Value: n.Value}
	for _, child := range n.Content {
		out.Content = append(out.Content, expanded(child))
	}
	return out
}

// trimmed wraps an error and strips a prefix that the caller has already printed.
type trimmed struct {
	error
	prefix string
}

func (t trimmed) Error() string { return strings.TrimPrefix(t.error.Error(), t.prefix) }
func (t trimmed) Unwrap() error { return t.error }

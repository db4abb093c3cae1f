package config

import (
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"holdfast.dev/holdfast/internal/base/userfile"
)

// file is a configuration file of `holdfast server`. It is kept for messages about its settings.
type file struct {
	name     string
	settings []setting
}

// setting is a key of the file with its value.
type setting struct {
	section string // empty: the key is at the top
	userfile.Entry
}

func (s setting) place() userfile.Key {
	if s.section == "" {
		return userfile.Key{Line: s.Key.Line, Path: s.Key.Value}
	}
	return userfile.Key{Line: s.Key.Line, Path: s.section + "." + s.Key.Value}
}

// ReadFile reads the YAML file of `holdfast server` into c. Settings that are not in the file stay
// unchanged. An unknown or repeated key is an error that names it.
func (c *Config) ReadFile(path string) error {
	data, err := userfile.ReadConfig(path)
	if err != nil {
		return fmt.Errorf("reading the configuration: %w", err)
	}
	if err := c.Read(data); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	c.file = &file{name: path}
	docs, _ := userfile.YAML(data) // Read has reported any error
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
	return nil
}

// Read does the same with the content of such a file.
func (c *Config) Read(data []byte) error { return userfile.DecodeYAML(data, c) }

// warnings returns what is valid YAML, but is probably not meant that way.
func (f *file) warnings() (warnings []string) {
	for _, s := range f.settings {
		if at := s.place(); at.Path == "data-dir" && s.Value.Value == "~" && s.Value.ShortTag() == "!!null" {
			warnings = append(warnings, fmt.Sprintf("%s: %s: ~ means no value in YAML, so the key has no effect: write a path such as ~/holdfast.data", f.name, at))
		}
	}
	return warnings
}

// locate adds file, line and key to an error of Validate, if the file alone causes that error. The
// key is the first one without which the error is gone or different.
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
			return fmt.Errorf("%s: %s: %w", f.name, s.place(), trimmed{err, s.place().Path + ": "})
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

// trimmed is an error without a prefix that the caller has already printed.
type trimmed struct {
	error
	prefix string
}

func (t trimmed) Error() string { return strings.TrimPrefix(t.error.Error(), t.prefix) }
func (t trimmed) Unwrap() error { return t.error }

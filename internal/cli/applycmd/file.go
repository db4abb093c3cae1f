package applycmd

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"iter"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v4"

	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/security/certs"
)

// file is the content of a file. docs/reference/apply.schema.json is generated from these types.
type file struct {
	CAs      map[string]caEntry      `yaml:"cas,omitempty"`
	Subjects map[string]subjectEntry `yaml:"subjects,omitempty"`
	Grants   map[string]grantEntry   `yaml:"grants,omitempty"`
	Quotas   quotaEntries            `yaml:"quotas,omitempty"`
	Backup   *backupEntry            `yaml:"backup,omitempty"`

	name string     // for messages
	doc  *yaml.Node // for line numbers, and to distinguish an empty value from a missing key
	// excerpts has, by section and name, a document with only that entry. It spares each look-up a
	// search of the whole section.
	excerpts map[[2]string]*yaml.Node
}

// load reads a file, or standard input if name is "-", and the files that it refers to.
func load(stdin io.Reader, name string) (*file, error) {
	text, err := cmdutil.ReadText(stdin, name, userfile.MaxConfig)
	if err != nil {
		return nil, err
	}
	if name == "-" {
		name = cmdutil.StandardInput
	}
	f, err := parse(name, text)
	if err != nil {
		return nil, err
	}
	for grant, g := range sorted(f.Grants) {
		if g.OIDC == nil {
			continue
		}
		at := f.at("grants", grant, "oidc")
		if err := cmp.Or(at.include("ca", &g.OIDC.CAFile, &g.OIDC.CA), at.include("jwks", &g.OIDC.KeysFile, &g.OIDC.Keys)); err != nil {
			return nil, err
		}
	}
	return f, nil
}

func parse(name string, text []byte) (*file, error) {
	f := &file{name: name}
	docs, err := userfile.YAML(text)
	if err == nil && len(docs) == 0 { // probably the output of a command that has failed
		err = errors.New("the file is empty; write {} to declare nothing")
	}
	if err == nil {
		f.doc, err = docs[0], userfile.DecodeYAMLChecked(text, f, refuseEmpty)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	f.excerpts = excerptsOf(f.doc)
	return f, nil
}

// refuseEmpty rejects a key or a list item without a value, which a template produces for an unset
// variable. Treated as missing, it would often remove a restriction.
func refuseEmpty(key string, value *yaml.Node) error {
	switch key {
	case "etcd-ro", "etcd-rw", "consul-kv-ro", "consul-kv-rw":
		return fmt.Errorf("the prefix is empty; to permit all keys, use %s-all: true", key)
	case "name":
		// Earlier releases export an empty name for rules such as operator. ruleEntry.rule refuses it
		// as a prefix.
		if !userfile.IsNull(value) {
			return nil
		}
	}
	return errors.New("the value is empty; specify a value, or delete it")
}

func excerptsOf(doc *yaml.Node) map[[2]string]*yaml.Node {
	mapping := func(key, value *yaml.Node) *yaml.Node {
		return &yaml.Node{Kind: yaml.MappingNode, Content: []*yaml.Node{key, value}}
	}
	excerpts := map[[2]string]*yaml.Node{}
	sections, _ := userfile.Entries(doc) // decoding has reported the errors
	for _, section := range sections {
		entries, _ := userfile.Entries(section.Value)
		for _, e := range entries {
			excerpts[[2]string{section.Key.Value, e.Key.Value}] = mapping(section.Key, mapping(e.Key, e.Value))
		}
	}
	return excerpts
}

// position identifies a key of a file. The key does not have to be present.
type position struct {
	file *file
	path []string
}

func (f *file) at(path ...string) position { return position{f, path} }

func (p position) key(name string) position { return p.file.at(append(slices.Clip(p.path), name)...) }

// entry returns the name of the key in reports, such as cas.web.policy.
func (p position) entry() string { return strings.Join(p.path, ".") }

func (p position) locate() (userfile.Key, *yaml.Node) {
	doc := p.file.doc
	if len(p.path) >= 2 {
		doc = cmp.Or(p.file.excerpts[[2]string(p.path)], doc)
	}
	return userfile.Locate(doc, p.path...)
}

// value returns nil if the key is not present.
func (p position) value() *yaml.Node {
	_, value := p.locate()
	return value
}

func (p position) String() string {
	key, _ := p.locate()
	return p.file.name + ": " + key.String()
}

func (p position) errorf(format string, args ...any) error {
	return fmt.Errorf("%s: %s", p, fmt.Sprintf(format, args...))
}

// wrap locates an error, which may be nil. The hint becomes part of the text, because a run can
// report several errors, and refers to keys instead of the flags of other commands.
func (p position) wrap(err error) error {
	if err == nil {
		return nil
	}
	if hint := cmdutil.HintOf(err); hint != "" {
		keys := strings.NewReplacer("Pass --oidc-ca", "Set oidc.ca-file", "--oidc-jwks", "oidc.jwks-file", " (--audience)", "", "--claim sub=", "claims.sub: ",
			"use --name", "use names", "--every", "every", "--log-every", "log-every", "--keep", "keep")
		return p.errorf("%v: %s", err, keys.Replace(hint))
	}
	return p.errorf("%v", err)
}

// include replaces the setting KEY-file with the setting KEY.
func (p position) include(key string, name, text *string) error {
	at := p.key(key + "-file")
	switch {
	case *name == "":
		return nil
	case *text != "":
		return at.errorf("specify %s or %[1]s-file, not both", key)
	case !filepath.IsAbs(*name) && !strings.HasPrefix(*name, "~"):
		*name = filepath.Join(filepath.Dir(p.file.name), *name)
	}
	data, err := userfile.ReadConfig(*name)
	if *name, *text = "", strings.TrimSpace(string(data)); err == nil && *text == "" {
		return at.errorf("the file is empty")
	}
	return at.wrap(err)
}

// duration is a positive number of seconds. The zero value means that the key is not present.
type duration time.Duration

func (d *duration) UnmarshalText(text []byte) error {
	v, err := userfile.ParseDuration(string(text))
	if *d = duration(v); err == nil && (v <= 0 || v%time.Second != 0) {
		return errors.New("expected a positive duration in whole seconds, such as 30d, 12h or 90s")
	}
	return err
}

func (d duration) MarshalText() ([]byte, error) { return certs.Duration(d).MarshalText() }

// date is a time in Unix seconds. The zero value means that the key is not present.
type date int64

func (d *date) UnmarshalText(text []byte) error {
	for _, layout := range []string{time.DateOnly, time.RFC3339} {
		if t, err := time.Parse(layout, string(text)); err == nil && t.Unix() > 0 {
			*d = date(t.Unix())
			return nil
		}
	}
	return errors.New("expected a date such as 2030-01-31, or a time such as 2030-01-31T12:00:00Z")
}

func (d date) MarshalText() ([]byte, error) { return []byte(cmdutil.FormatTime(d.time())), nil }

func (d date) time() time.Time {
	if d == 0 {
		return time.Time{}
	}
	return time.Unix(int64(d), 0)
}

// sorted iterates over m in the order of its keys.
func sorted[V any](m map[string]V) iter.Seq2[string, V] {
	return func(yield func(string, V) bool) {
		for _, key := range slices.Sorted(maps.Keys(m)) {
			if !yield(key, m[key]) {
				return
			}
		}
	}
}

// difference describes the keys in which two entries differ. before is nil for a new entry.
func difference(before, after any) (lines []string) {
	if before != nil {
		return cmdutil.SettingChanges(settings(before), settings(after))
	}
	for _, s := range settings(after) {
		lines = append(lines, s.Name+" "+s.Value)
	}
	return lines
}

// settings returns the keys of an entry that have a value, with nested keys joined by dots.
func settings(entry any) []cmdutil.Setting {
	var n yaml.Node
	if err := n.Encode(entry); err != nil {
		return []cmdutil.Setting{{Name: "entry", Value: digest(fmt.Sprint(entry))}}
	}
	return flatten("", &n)
}

func flatten(path string, n *yaml.Node) (list []cmdutil.Setting) {
	value := n.Value
	switch {
	case n.Kind == yaml.MappingNode:
		for pair := range slices.Chunk(n.Content, 2) {
			list = append(list, flatten(path+"."+pair[0].Value, pair[1])...)
		}
		return list
	case n.Kind == yaml.SequenceNode:
		var items []string
		for _, item := range n.Content {
			items = append(items, strconv.Quote(item.Value))
		}
		value = "[" + strings.Join(items, ", ") + "]"
	case path == ".oidc.ca" || path == ".oidc.jwks":
		value = digest(value)
	case value == "" || value == "none": // SettingChanges would treat both as a missing key
		value = strconv.Quote(value)
	}
	return []cmdutil.Setting{{Name: strings.TrimPrefix(path, "."), Value: value}}
}

func digest(text string) string { return fmt.Sprintf("sha256:%.16x", sha256.Sum256([]byte(text))) }

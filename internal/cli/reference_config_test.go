package cli

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"
	"time"
	"unicode"

	"github.com/spf13/pflag"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/clustercmd"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

// fieldComments returns the comments of the struct fields in package config, by "Type.Field". A
// field without a comment shares the comment above it, if that comment names the field.
func fieldComments(t *testing.T) map[string]string {
	files, err := filepath.Glob(filepath.Join("..", "base", "config", "*.go"))
	if err != nil {
		t.Fatal(err)
	}
	comments := map[string]string{}
	for _, name := range files {
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.ParseComments)
		if err != nil {
			t.Fatal(err)
		}
		for n := range ast.Preorder(file) {
			spec, ok := n.(*ast.TypeSpec)
			if !ok {
				continue
			}
			fields, ok := spec.Type.(*ast.StructType)
			if !ok {
				continue
			}
			text := ""
			for _, f := range fields.Fields.List {
				for _, id := range f.Names {
					if own := f.Doc.Text() + f.Comment.Text(); own != "" || !strings.Contains(text, id.Name) {
						text = strings.Join(strings.Fields(own), " ")
					}
					comments[spec.Name.Name+"."+id.Name] = text
				}
			}
		}
	}
	return comments
}

// configPage builds docs/reference/configuration.md.
type configPage struct {
	strings.Builder
	t        *testing.T
	comments map[string]string
	flags    *pflag.FlagSet
	withKey  map[string]bool // the flags that set a key
}

// keylessFlags are the flags of `holdfast server` that set no configuration key.
const keylessFlags = "config force-new-cluster or-standby peers print-config replace service skip-entry"

func TestConfigurationPage(t *testing.T) {
	t.Parallel()
	p := &configPage{t: t, comments: fieldComments(t), flags: clustercmd.NewServer().Flags(), withKey: map[string]bool{}}
	p.WriteString("`holdfast server --config FILE` reads these keys from a YAML file. The flags in parentheses override the file, and an unknown key is an error. " +
		"`holdfast server --print-config` prints the effective configuration. The key `log.level` is written as `log: {level: info}`. " +
		"[Files and values](files-and-values.md) describes the syntax of sizes, durations and paths. A key is empty unless a default is given, and an empty listener is disabled.\n\n" +
		"`holdfast etcd` takes [etcd's flags](../compat/etcd-flags.md) instead, and `holdfast consul agent` takes [Consul's keys](../compat/consul-config.md).\n\n## General\n\n")
	defaults := config.Server()
	defaults.Name = "" // the name of this host
	p.section("", reflect.ValueOf(*defaults))
	var keyless []string
	p.flags.VisitAll(func(f *pflag.Flag) {
		if !p.withKey[f.Name] && !f.Hidden {
			keyless = append(keyless, f.Name)
		}
	})
	if got := strings.Join(keyless, " "); got != keylessFlags {
		t.Errorf("these flags of `holdfast server` match no key: %s", got)
	}
	checkPage(t, "configuration.md", "Configuration", p.String())
}

// section writes the keys of a struct, followed by a section for each struct in it.
func (p *configPage) section(prefix string, v reflect.Value) {
	keys := map[string]string{} // by the name of the field
	var values, sections []reflect.StructField
	for f := range v.Type().Fields() {
		name, _, _ := strings.Cut(f.Tag.Get("yaml"), ",")
		if name == "-" || !f.IsExported() {
			continue
		}
		if keys[f.Name] = prefix + name; f.Type.Kind() == reflect.Struct {
			sections = append(sections, f)
		} else {
			values = append(values, f)
		}
	}
	for _, f := range values {
		comment := p.comments[v.Type().Name()+"."+f.Name]
		if comment == "" {
			p.t.Errorf("config.%s.%s has no comment", v.Type().Name(), f.Name)
		}
		// A comment begins with the name of its field, so the key becomes its subject.
		rest := strings.TrimLeftFunc(comment, unicode.IsLetter)
		if !strings.HasPrefix(f.Name, strings.TrimSuffix(comment, rest)) || strings.HasPrefix(rest, " and ") {
			rest = ": " + comment
		}
		facts := p.facts(keys[f.Name], v.FieldByIndex(f.Index))
		rest = forServer(rest)
		if _, value, ok := strings.Cut(facts, "default `"); ok {
			value = strings.Trim(value, "[]`)")
			rest = regexp.MustCompile(` Default: `+regexp.QuoteMeta(strings.TrimSuffix(value, "s"))+`s?\.`).ReplaceAllString(rest, "")
		}
		fmt.Fprintf(p, "- **`%s`**%s%s\n", keys[f.Name], facts, markdown(withKeys(rest, keys)))
	}
	for _, f := range sections {
		fmt.Fprintf(p, "\n## %s\n\n", keys[f.Name])
		p.section(keys[f.Name]+".", v.FieldByIndex(f.Index))
	}
}

// otherModes matches the parts of a comment that distinguish `holdfast server` from `holdfast etcd`.
var otherModes = regexp.MustCompile(` \(server\)(,| or at) [^(]* \(etcd\)| It applies only to .holdfast server.\.`)

// forServer removes what the page's introduction already says, or says of another command.
func forServer(comment string) string {
	return strings.NewReplacer(" Default: none.", "", " Default: empty.", "", " Default: empty (disabled).", "").Replace(otherModes.ReplaceAllString(comment, ""))
}

// facts returns the flag and the default of a key in parentheses, as far as the key has them.
func (p *configPage) facts(key string, value reflect.Value) string {
	var facts []string
	_, last, _ := strings.Cut(key, ".")
	for _, name := range []string{strings.ReplaceAll(key, ".", "-"), last} {
		if p.flags.Lookup(name) != nil && !p.withKey[name] {
			p.withKey[name] = true
			facts = append(facts, "`--"+name+"`")
		}
	}
	if d, ok := value.Interface().(userfile.Duration); ok {
		facts = append(facts, "default `"+cmdutil.FormatDuration(time.Duration(d))+"`")
	} else if text := fmt.Sprint(value.Interface()); text != "" && text != "[]" && text != "map[]" {
		facts = append(facts, "default `"+text+"`")
	}
	if facts == nil {
		return ""
	}
	return " (" + strings.Join(facts, ", ") + ")"
}

// fieldName matches words that may name a field. Abbreviations such as HTTP usually do not.
var fieldName = regexp.MustCompile(`\b[A-Z][a-z][\w']*`)

// withKeys replaces the names of fields in a comment with their keys.
func withKeys(comment string, keys map[string]string) string {
	return fieldName.ReplaceAllStringFunc(comment, func(word string) string {
		if key := keys[word]; key != "" {
			return "`" + key + "`"
		}
		return word
	})
}

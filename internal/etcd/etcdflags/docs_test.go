package etcdflags

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

var rewrite = flag.Bool("rewrite", false, "write docs/compat/etcd-flags.md from the tables instead of comparing it with them")

// TestFlagsPage keeps docs/compat/etcd-flags.md equal to the tables: a flag that changes its class or its message cannot
// leave the page behind.
func TestFlagsPage(t *testing.T) {
	t.Parallel()
	page := filepath.Join("..", "..", "..", "docs", "compat", "etcd-flags.md")
	want := flagsPage()
	if *rewrite {
		if err := os.WriteFile(page, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	if string(got) == want {
		return
	}
	have, need := strings.Split(string(got), "\n"), strings.Split(want, "\n")
	for i, line := range need {
		if i >= len(have) || have[i] != line {
			t.Errorf("line %d should be:\n%s", i+1, line)
			break
		}
	}
	t.Error("docs/compat/etcd-flags.md does not say what the tables say; run: go test ./internal/etcd/etcdflags -run TestFlagsPage -rewrite")
}

// TestFlagsPageIsWhole finds every name that a command line may have on the page.
func TestFlagsPageIsWhole(t *testing.T) {
	t.Parallel()
	page := flagsPage()
	newParser(Options{}).set.VisitAll(func(f *flag.Flag) {
		if !strings.Contains(page, "`--"+f.Name+"`") {
			t.Errorf("--%s is not on the page", f.Name)
		}
	})
	for _, g := range knownGates() {
		if !strings.Contains(page, "`"+g.name+"`") {
			t.Errorf("feature gate %s is not on the page", g.name)
		}
	}
}

func className(c class) string {
	switch c {
	case honoured:
		return "honoured"
	case ignored:
		return "ignored"
	case refused:
		return "refused"
	case action:
		return "acts at once"
	}
	return "NO CLASS"
}

// flagsPage is the page as the tables have it.
func flagsPage() string {
	var b strings.Builder
	b.WriteString(flagsHead)
	p := newParser(Options{Stderr: &b})
	for _, section := range sections() {
		fmt.Fprintf(&b, "\n## %s\n\n| flag | class | default | what it does, or why it does nothing |\n|---|---|---|---|\n", section)
		for _, s := range table() {
			if s.section != section {
				continue
			}
			def := ""
			if v, ok := p.bindings[s.name]; ok && v.String() != "" {
				def = "`" + v.String() + "`"
			}
			text := s.usage
			switch {
			case s.name == "feature-gates":
				text = "See the feature gates below."
			case s.why != "":
				text = strings.TrimPrefix(s.why, "--"+s.name+" has no effect: ")
			}
			fmt.Fprintf(&b, "| `--%s` | %s | %s | %s |\n", s.name, className(s.class), cell(def), cell(text))
		}
	}
	b.WriteString("\n## Old names that are ignored\n\nEach logs a warning: etcd dropped it long ago and ignores it too.\n\n")
	var names []string
	for _, s := range table() {
		if s.section == legacy {
			names = append(names, "`--"+s.name+"`")
		}
	}
	b.WriteString(strings.Join(names, ", ") + "\n")
	b.WriteString("\n## Old names that are taken for newer ones\n\nEach logs a warning that names the newer flag or gate. These lose `experimental-`:\n\n")
	others := ""
	names = nil
	for _, a := range aliases() {
		switch {
		case a.gate != "":
			others += fmt.Sprintf("| `--%s` | `--feature-gates=%s=VALUE` |\n", a.old, a.gate)
		case a.old == "experimental-"+a.name:
			names = append(names, "`--"+a.old+"`")
		default:
			others += fmt.Sprintf("| `--%s` | `--%s` |\n", a.old, a.name)
		}
	}
	b.WriteString(strings.Join(names, ", ") + "\n\n| flag | is taken for |\n|---|---|\n" + others)
	b.WriteString("\n## Old names that are refused\n\nThe flag ends the start with exit code 2 and this text, unless it is a boolean that is set to false. A variable or a key in the file only logs a warning.\n\n| flag | text |\n|---|---|\n")
	gone := removed()
	for _, name := range slices.Sorted(maps.Keys(gone)) {
		fmt.Fprintf(&b, "| `--%s` | %s |\n", name, cell(gone[name]))
	}
	b.WriteString("\n## Feature gates\n\nAn unknown gate is an error, as in etcd. `AllAlpha` and `AllBeta` set those that are not named.\n\n| gate | stage | default | here |\n|---|---|---|---|\n")
	for _, g := range knownGates() {
		note := g.note
		if g.set != nil {
			note = "honoured"
		}
		fmt.Fprintf(&b, "| `%s` | %s | %t | %s |\n", g.name, g.stage, g.def, cell(note))
	}
	return b.String()
}

// cell makes text fit into a table.
func cell(text string) string {
	return strings.ReplaceAll(strings.ReplaceAll(text, "|", `\|`), "\n", " ")
}

const flagsHead = `# The flags of ` + "`holdfast etcd`" + `

Every flag has its ` + "`ETCD_*`" + ` variable and its key in the configuration file, as in etcd: ` + "`--data-dir`, `ETCD_DATA_DIR`, `data-dir`" + `. Keys of TLS and discovery stand in etcd's sections of the file.
This page is made from the tables in internal/etcd/etcdflags, and a test keeps them equal.

| class | meaning |
|---|---|
| honoured | it does what etcd's flag does, or what the text says |
| ignored | accepted; when it is set, a warning says that it has no effect, and the text |
| refused | the flag ends the start with the text; a variable or a key in the file only logs a warning, as in etcd |

What etcd accepts is accepted here too, with a warning if it has no effect:

- unknown variables that begin with ` + "`ETCD_`" + `: their names are logged, never their values;
- unknown keys in the file, and keys that are given twice, of which the last one counts. ` + "`<<`" + ` merges sections; a section with an anchor is no unknown key;
- too many commas in lists, capitals in log levels and in keys of the file, ` + "`yes`, `no`, `on`, `off`" + ` for booleans in the file;
- TLS files for a listener in plain text.
`

package cli

import (
	"io/fs"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/pflag"
)

func TestPreviousNamesAreHiddenAndKeepTheirFlags(t *testing.T) {
	t.Parallel()
	root := newRoot("")
	for _, n := range previousNames() {
		previous, _ := resolve(root, strings.Fields(n.previous))
		current, _ := resolve(root, strings.Fields(n.current))
		if !previous.Hidden && !isGroup(previous) || !current.IsAvailableCommand() || current.HasSubCommands() {
			t.Errorf("help must list %q and not %q", n.current, n.previous)
		}
		current.Flags().VisitAll(func(f *pflag.Flag) {
			if old := previous.Flags().Lookup(f.Name); old == nil || old.DefValue != f.DefValue {
				t.Errorf("%s lacks --%s, or has another default", n.previous, f.Name)
			}
		})
	}
}

// previousNamePattern matches a previous name after the program's name, or at the start of a code span.
func previousNamePattern() *regexp.Regexp {
	var names []string
	for _, n := range previousNames() {
		start := `holdfast `
		if strings.Contains(n.previous, " ") {
			start = "(holdfast |`|<code>)"
		}
		name := strings.Replace(n.previous+`[^-\w]`, `TO[^-\w]`, `([A-Z]{2}|[\w:$~-]*[/.][\w/]|/)`, 1)
		names = append(names, strings.ReplaceAll(start+name, " ", `[ \n]`))
	}
	return regexp.MustCompile("^(" + strings.Join(names, "|") + ")")
}

func TestNoTextUsesPreviousNames(t *testing.T) {
	t.Parallel()
	pattern, repository := previousNamePattern(), os.DirFS("../..")
	const rescue = "holdfast seal rotate --data-dir /var/lib/holdfast/rescue" // an earlier release runs it
	// The packaged configuration file stays as released, because a change interrupts dpkg's upgrades.
	skip := regexp.MustCompile(`_test\.go$|/files/holdfast\.yaml$|/testdata/|/abbreviations\.go$|\.(png|gif|webp)$`)
	for _, top := range []string{"README.md", "CONTRIBUTING.md", "deploy", "docs", "internal", "tools/package/files"} {
		err := fs.WalkDir(repository, top, func(path string, d fs.DirEntry, err error) error {
			if err != nil || !d.Type().IsRegular() || skip.MatchString(path) {
				return err
			}
			data, err := fs.ReadFile(repository, path)
			text, _, _ := strings.Cut(string(data), "| Previous name | Current name |")
			text = strings.Replace(text, rescue, "", 1)
			for i := range len(text) { // much faster than an unanchored search
				if text[i] != '`' && text[i] != '<' && !strings.HasPrefix(text[i:], "holdfast") {
					continue
				}
				if found := pattern.FindString(text[i:min(len(text), i+80)]); found != "" && !isAction(found) {
					t.Errorf("%s uses a previous name: %s", path, found)
				}
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}

// isAction reports whether a code span may name a permission instead of a command.
func isAction(span string) bool { return span == "`ca issue`" || span == "`ca revoke`" }

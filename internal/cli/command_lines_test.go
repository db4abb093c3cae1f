package cli

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/cli/consulcmd"
)

// shellWord matches a comment, a redirection, an operator, or a word with quoted parts.
var shellWord = regexp.MustCompile(`#.*|[0-9]?[<>]+|[|&;()\n]|(?:"[^"\n]*"|'[^'\n]*'|[^\s|&;()<>])+`)

// commandLines returns the arguments of each holdfast command in a shell script.
func commandLines(script string) (lines [][]string) {
	start, inside := true, false
	for _, word := range shellWord.FindAllString(strings.ReplaceAll(script, "\\\n", " "), -1) {
		switch {
		case strings.ContainsAny(word[:1], "#|&;()\n<>") || strings.HasPrefix(word, "2>"):
			start, inside = true, false
		case inside:
			lines[len(lines)-1] = append(lines[len(lines)-1], strings.Trim(word, `"'`))
		case start && word == "holdfast":
			lines, inside = append(lines, nil), true
		default:
			start = start && (word == "$" || word == "sudo" || strings.Contains(word, "="))
		}
	}
	return lines
}

var (
	commandName = regexp.MustCompile(`^[a-z][a-z0-9-]*$`)
	flagName    = regexp.MustCompile(`^\[?(?:--([a-z][a-z0-9-]*)|-([a-z])$)`)
)

// checkNames returns an error if args name a command or a flag that does not exist. It accepts
// placeholders and missing arguments. The flags of etcd, etcdctl and Consul are not checked.
func checkNames(root *cobra.Command, args []string) error {
	cmd, rest := resolve(root, args)
	if len(rest) > 0 && commandName.MatchString(rest[0]) {
		known := func(c string) bool { return strings.HasPrefix(c, rest[0]+"\t") }
		if cmd.HasSubCommands() ||
			cmd.Name() == "consul" && cmd.DisableFlagParsing && !slices.ContainsFunc(consulcmd.Completions(), known) {
			return fmt.Errorf("%s has no command %q", cmd.CommandPath(), rest[0])
		}
	}
	if cmd.DisableFlagParsing {
		return nil
	}
	cmd.InitDefaultHelpFlag()
	cmd.InitDefaultVersionFlag()
	for _, word := range rest {
		m := flagName.FindStringSubmatch(word)
		if m != nil && cmd.Flags().Lookup(m[1]) == nil && cmd.Flags().ShorthandLookup(m[2]) == nil {
			return fmt.Errorf("%s has no flag %s", cmd.CommandPath(), m[0])
		}
	}
	return nil
}

func TestCheckNames(t *testing.T) {
	t.Parallel()
	root := newRoot("")
	for script, valid := range map[string]bool{
		"$ holdfast ca create NAME [--ttl 1d] -o json # --nonsense": true,
		"holdfast status | grep --count x":                          true,
		"holdfast backup create nightly":                            true,
		"holdfast backup nightly":                                   false,
		"x=$(holdfast token create --nonsense)":                     false,
		"sudo holdfast status \\\n  -x":                             false,
		"holdfast ca nonsense":                                      false,
		"holdfast consul nonsense":                                  false,
	} {
		lines := commandLines(script)
		if len(lines) != 1 {
			t.Fatalf("%q: found %q", script, lines)
		}
		if err := checkNames(root, lines[0]); (err == nil) != valid {
			t.Errorf("%q: %v", script, err)
		}
	}
}

// TestExamples checks that every command has an example of itself or of a subcommand, and that the
// flags and arguments of all examples are valid.
func TestExamples(t *testing.T) {
	t.Parallel()
	// Parsing changes a command's flags, so the nth example of each command uses the nth tree.
	var trees []*cobra.Command
	uses := map[*cobra.Command]int{}
	for _, cmd := range allCommands(newRoot("")) {
		checkWidth(t, "examples of "+cmd.CommandPath(), cmd.Example)
		if cmd.Name() != "completion" && strings.Contains(cmd.Long, "\n  holdfast ") {
			t.Errorf("%s: move the examples from Long to Example", cmd.CommandPath())
		}
		shown := false
		for _, args := range commandLines(cmd.Example) {
			target, _ := resolve(cmd.Root(), args)
			if uses[target] == len(trees) {
				trees = append(trees, newRoot(""))
			}
			root := trees[uses[target]]
			uses[target]++
			used, rest := resolve(root, args)
			shown = shown || strings.HasPrefix(used.CommandPath()+" ", cmd.CommandPath()+" ")
			err := checkNames(root, args)
			if err == nil && !used.DisableFlagParsing {
				if err = used.ParseFlags(rest); err == nil {
					err = used.ValidateArgs(used.Flags().Args())
				}
			}
			if err != nil {
				t.Errorf("%s: example %q: %v", cmd.CommandPath(), args, err)
			}
			for _, word := range rest {
				if f := used.Flags().Lookup(strings.TrimPrefix(word, "--")); f != nil && word[0] == '-' && cmdutil.AliasedFlag(f) != "" {
					t.Errorf("%s: an example uses the hidden name %s", cmd.CommandPath(), word)
				}
			}
		}
		if !shown && !cmd.Hidden {
			t.Errorf("%s has no example", cmd.CommandPath())
		}
	}
}

var inlineCode = regexp.MustCompile("`([^`]+)`")

// codeIn returns the shell code of a Markdown page: its code spans, and its fenced blocks without
// the output in console blocks.
func codeIn(page string) string {
	var code strings.Builder
	fenced, console, continued := false, false, false
	for line := range strings.Lines(page) {
		switch language, fence := strings.CutPrefix(strings.TrimSpace(line), "```"); {
		case fence:
			fenced, console = !fenced, language == "console"
		case !fenced:
			for _, span := range inlineCode.FindAllStringSubmatch(line, -1) {
				code.WriteString(span[1] + "\n")
			}
		case !console || continued || strings.HasPrefix(line, "$ "):
			code.WriteString(line)
			continued = strings.HasSuffix(line, "\\\n")
		}
	}
	return code.String()
}

// TestCommandLinesInDocs checks that the documentation uses only commands and flags that exist.
func TestCommandLinesInDocs(t *testing.T) {
	t.Parallel()
	pages := []string{filepath.Join("..", "..", "README.md")}
	err := filepath.WalkDir(filepath.Join("..", "..", "docs"), func(path string, _ fs.DirEntry, err error) error {
		if strings.HasSuffix(path, ".md") {
			pages = append(pages, path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	root, checked := newRoot(""), 0
	for _, page := range pages {
		text, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		for _, args := range commandLines(codeIn(string(text))) {
			checked++
			if err := checkNames(root, args); err != nil {
				t.Errorf("%s: holdfast %s: %v", page, strings.Join(args, " "), err)
			}
		}
	}
	t.Logf("checked %d command lines", checked)
	if checked < 100 {
		t.Error("the documentation has many more command lines")
	}
}

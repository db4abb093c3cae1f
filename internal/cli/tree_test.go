package cli

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

// allCommands returns cmd and all commands below it, each before its subcommands.
func allCommands(cmd *cobra.Command) []*cobra.Command {
	all := []*cobra.Command{cmd}
	for _, sub := range cmd.Commands() {
		all = append(all, allCommands(sub)...)
	}
	return all
}

// pathOf returns the path of cmd without the program name.
func pathOf(cmd *cobra.Command) string { return strings.TrimPrefix(cmd.CommandPath(), "holdfast ") }

func checkWidth(t *testing.T, what, text string) {
	t.Helper()
	for line := range strings.SplitSeq(text, "\n") {
		if n := utf8.RuneCountInString(line); n > helpWidth {
			t.Errorf("%s: %d columns: %s", what, n, line)
		}
	}
}

// runLine runs a command line in this process, and returns its standard output.
func runLine(t *testing.T, line string) (string, error) {
	var out strings.Builder
	root := newRoot("")
	root.SetArgs(strings.Fields(line))
	root.SetOut(&out)
	root.SetErr(io.Discard)
	err := root.ExecuteContext(t.Context())
	return out.String(), err
}

func TestRootHelp(t *testing.T) {
	t.Parallel()
	help, err := runLine(t, "--help")
	if err != nil {
		t.Fatal(err)
	}
	checkWidth(t, "holdfast --help", help)
	if want := "\n\nDaily work:\n  status "; strings.Index(help, want) != strings.Index(help, "\n\n") {
		t.Errorf("the help is %q, want its commands to begin with %q", help, want)
	}
	for _, cmd := range newRoot("").Commands() {
		if want := fmt.Sprintf("\n  %-11s %s\n", cmd.Name(), cmd.Short); cmd.IsAvailableCommand() && strings.Count(help, want) != 1 {
			t.Errorf("the help has the line %q %d times, want once", want, strings.Count(help, want))
		}
	}
}

// TestHelpTextWidth checks the descriptions of all commands. The help that "holdfast ctl" copies from
// etcdctl is not part of this command tree, so it is not checked.
func TestHelpTextWidth(t *testing.T) {
	t.Parallel()
	for _, cmd := range allCommands(newRoot("")) {
		// The help adds a period if it prints Short in place of Long.
		checkWidth(t, "Short of "+cmd.CommandPath(), cmd.Short+".")
		if pathOf(cmd) != "etcd" { // its help keeps the layout of "etcd --help", which does not wrap
			checkWidth(t, "Long of "+cmd.CommandPath(), cmd.Long)
		}
	}
}

func TestFlagUsagesWrap(t *testing.T) {
	t.Parallel()
	for _, cmd := range allCommands(newRoot("")) {
		flags := flagSections(cmd)
		checkWidth(t, cmd.CommandPath(), flags)
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			if !f.Hidden && !strings.Contains(flags, "--"+f.Name) {
				t.Errorf("the help of %s lacks --%s", cmd.CommandPath(), f.Name)
			}
		})
	}
}

func TestConnectionFlags(t *testing.T) {
	t.Parallel()
	// These commands test what a server reveals to a client without credentials.
	anonymous := []string{"doctor consul", "doctor docker"}
	for _, cmd := range allCommands(newRoot("")) {
		f := cmd.Flags()
		if f.Lookup("endpoints") == nil && f.Lookup("cacert") == nil || isGroup(cmd) || slices.Contains(anonymous, pathOf(cmd)) {
			continue
		}
		for short, name := range map[string]string{"cert": "client-cert", "key": "client-key"} {
			if f.Lookup(name) == nil || f.Lookup(name).Hidden || f.Lookup(short) == nil || f.Lookup("cacert") == nil {
				t.Errorf("%s lacks --cacert, --%s or --%s", cmd.CommandPath(), name, short)
				continue
			}
			ownMeaning := slices.Contains([]string{
				"ca accept --cert", "cert revoke --cert", "ca import --cert", "ca import --key",
				"ca create --key", "cert issue --key",
			}, pathOf(cmd)+" --"+short)
			if err := f.Set(short, "file"); err != nil || (f.Lookup(name).Value.String() == "file") == ownMeaning {
				t.Errorf("%s: --%s sets --%s to %q (%v)", cmd.CommandPath(), short, name, f.Lookup(name).Value, err)
			}
		}
	}
	// --key is the kind of the new key here, so the key of the client certificate is missing.
	if _, err := runLine(t, "cert issue web --name a --cert a.pem --key a.key"); !strings.Contains(cmdutil.HintOf(err), "--client-key") {
		t.Errorf("got %v", err)
	}
}

// withoutJSON lists the commands that have no -o json, with the reason.
var withoutJSON = map[string]string{
	"server":          "runs until it is stopped",
	"standby run":     "runs until it is stopped",
	"standby salvage": "runs until it is stopped",
	"cert agent":      "runs until it is stopped",
	"docker authz":    "runs until it is stopped",
	"proxy":           "runs until it is stopped",
	"kms":             "runs until it is stopped",
	"bench floor":     "runs until it is stopped",
	"demo":            "runs until it is stopped",
	"completion":      "prints the content of a file",
	"man-pages":       "writes files and prints nothing",
	"probe":           "reports only by its exit code",
	"help":            "prints a help text",
	"etcd":            "keeps the syntax of etcd",
	"ctl":             "keeps the syntax of etcdctl, which has -w json",
	"consul":          "keeps the syntax of Consul",
}

// TestOutputFlag checks the flag. testdata/json.txt checks the output against a server.
func TestOutputFlag(t *testing.T) {
	t.Parallel()
	exempt := 0
	for _, cmd := range allCommands(newRoot("")) {
		f := cmd.Flags().ShorthandLookup("o")
		switch reason := withoutJSON[pathOf(cmd)]; {
		case reason != "" && f == nil:
			exempt++
		case isGroup(cmd):
		case f == nil || f.Name != "output" || !strings.Contains(f.Usage, "json"):
			t.Errorf("%s has no -o json", cmd.CommandPath())
		default:
			f.Value.Set("xml")
			if err := cmd.RunE(cmd, nil); !errors.Is(err, cmdutil.ErrUsage) || !strings.Contains(err.Error(), `--output "xml"`) {
				t.Errorf("%s -o xml: %v", cmd.CommandPath(), err)
			}
		}
	}
	if exempt != len(withoutJSON) {
		t.Errorf("only %d of %d exemptions are needed", exempt, len(withoutJSON))
	}
}

func TestLifetimeFlags(t *testing.T) {
	t.Parallel()
	for _, cmd := range allCommands(newRoot("")) {
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			if strings.Contains(f.Name, "life") || strings.Contains(f.Name, "valid") {
				t.Errorf("%s --%s: the name of a lifetime ends in ttl", cmd.CommandPath(), f.Name)
			}
		})
	}
}

// TestCommandsHaveOneName also checks that no command takes both arguments and subcommands, where a
// mistyped subcommand would become an argument.
func TestCommandsHaveOneName(t *testing.T) {
	t.Parallel()
	for _, cmd := range allCommands(newRoot("")) {
		if len(cmd.Aliases) > 0 {
			t.Errorf("%s has the aliases %q", cmd.CommandPath(), cmd.Aliases)
		}
		if cmd.HasSubCommands() && cmd.Args != nil && cmd.ValidateArgs([]string{"word"}) == nil {
			t.Errorf("%s has subcommands and takes an argument", cmd.CommandPath())
		}
	}
}

func TestSuggestions(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"failover":             "holdfast standby promote?",
		"snapshot save x":      "holdfast backup create or holdfast ctl snapshot save?",
		"revoke --name a":      "holdfast cert revoke or",
		"ca rotate":            "holdfast rotate ca?",
		"access revoke":        "or holdfast credential revoke?",
		"rotate recovery-code": "or holdfast seal recovery create?",
		"logs":                 "holdfast audit show",
		"get a --prefix":       "holdfast ctl get?",
		"put a b":              "holdfast ctl put?",
		"members":              "holdfast member list?",
		"health":               "holdfast status?",
		"stauts":               "mean status?",
		"issue":                "mean holdfast cert issue?",
		"seal forget":          "holdfast seal encryption forget?",
		"cert crl":             "holdfast ca crl?",
		"token members":        "holdfast member list?",
		"member add":           "holdfast token create?",
		"standby take-over":    "holdfast standby promote?",
		"status --nonsense":    "unknown flag",
		"backup get --nonsen":  "holdfast backup list?",
		"ca init web":          "mean holdfast ca create?",
		"nonsense --name a":    `unknown command "nonsense"`,
	} {
		if _, err := runLine(t, line); !errors.Is(err, cmdutil.ErrUsage) || !strings.Contains(err.Error(), want) {
			t.Errorf("holdfast %s: %v, want %q", line, err, want)
		}
	}
	root := newRoot("")
	for _, cmd := range allCommands(root) {
		for _, text := range cmd.Annotations {
			for _, args := range commandLines(strings.ReplaceAll(text, " or ", "\n")) {
				if err := checkNames(root, args); err != nil {
					t.Errorf("%s suggests %q: %v", cmd.CommandPath(), text, err)
				}
			}
		}
	}
}

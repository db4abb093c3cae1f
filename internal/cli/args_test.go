package cli

import (
	"bytes"
	"errors"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

// TestMissingArgument: a command that needs an argument says so when there is none.
func TestMissingArgument(t *testing.T) {
	tried := map[string]bool{}
	var visit func(c *cobra.Command)
	visit = func(c *cobra.Command) {
		for _, sub := range c.Commands() {
			visit(sub)
		}
		words := strings.Fields(c.Use)
		if len(words) < 2 || c.DisableFlagParsing || strings.ContainsAny(words[1][:1], "[-") {
			return
		}
		tried[c.CommandPath()] = true
		if err := c.ValidateArgs(nil); !errors.Is(err, cmdutil.ErrUsage) {
			t.Errorf("%s without arguments: %v, want a usage error", c.CommandPath(), err)
		}
	}
	visit(newRoot(""))
	if !tried["holdfast backup create"] || !tried["holdfast backup verify"] {
		t.Errorf("tried only %v", tried)
	}
}

// TestTooManyArguments: a command that takes arguments says how many, and one that takes none but has subcommands names the unknown one.
func TestTooManyArguments(t *testing.T) {
	t.Parallel()
	for _, test := range []struct{ line, want string }{
		{"backup create /mnt/a /mnt/b", "wrong number of arguments (2): holdfast backup create TO"},
		{"backup create s3://a/b c d", "wrong number of arguments (3): holdfast backup create TO"},
		{"backup verfy a.backup", `unknown command "verfy" for "holdfast backup": did you mean verify?`},
		{"backup verify a b", "wrong number of arguments (2): holdfast backup verify FROM"},
		{"kms a b", `unknown command "a" for "holdfast kms"`},
		{"restore a b", "wrong number of arguments (2): holdfast restore FROM"},
	} {
		root := newRoot("")
		root.SetArgs(strings.Fields(test.line))
		if err := root.ExecuteContext(t.Context()); !errors.Is(err, cmdutil.ErrUsage) || err.Error() != test.want {
			t.Errorf("holdfast %s: %v, want %s", test.line, err, test.want)
		}
	}
}

// TestServiceUsage: these command lines are refused before the unit is opened.
func TestServiceUsage(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"restore b --service --data-dir d":                   "--data-dir cannot be combined",
		"restore b --service --config c":                     "--config cannot be combined",
		"restore b --service --peer-urls https://a:1":        "--peer-urls cannot be combined",
		"standby run --service --data-dir d":                 "--data-dir cannot be combined",
		"restore b --replace":                                "--replace requires --service",
		"server --replace":                                   "--replace requires --service",
		"server --service":                                   "requires either",
		"server --service --force-new-cluster --join-file t": "requires either",
		"server --service --force-new-cluster --replace":     "omit --replace",
		"server --service --force-new-cluster --name a":      "--name cannot be combined",
	} {
		root, stderr := newRoot(""), new(bytes.Buffer)
		root.SetArgs(strings.Fields(line))
		if code := cmdutil.Execute(t.Context(), root, stderr); code != 2 || !strings.Contains(stderr.String(), want) {
			t.Errorf("%s: exit code %d, %s", line, code, stderr)
		}
	}
}

func TestOutputPathIsLocal(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"ca export web --out s3:/b/web":     "a path on this host",
		"cert issue web --out json":         "--output json",
		"kms enroll api --out gs://b/certs": "a path on this host",
	} {
		root := newRoot("")
		root.SetArgs(strings.Fields(line))
		if err := root.ExecuteContext(t.Context()); !errors.Is(err, cmdutil.ErrUsage) || !strings.Contains(err.Error(), want) {
			t.Errorf("holdfast %s: %v, want a usage error with %q", line, err, want)
		}
	}
}

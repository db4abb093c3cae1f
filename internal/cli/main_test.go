package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestMain(m *testing.M) {
	command := func() { os.Exit(Main("")) }
	testscript.Main(m, map[string]func(){"holdfast": command, "etcd": command, "etcdctl": command})
}

// isQuickScript reports whether a script starts few enough processes for `make test`.
func isQuickScript(file string) bool {
	quick := []string{"backup", "context", "demo", "etcd", "etcdflags", "input", "member", "names", "server", "ui", "usage"}
	return slices.Contains(quick, strings.TrimSuffix(filepath.Base(file), ".txt"))
}

func TestScripts(t *testing.T) {
	t.Parallel()
	runScripts(t, true)
}

func TestScriptsSlow(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	runScripts(t, false)
}

func runScripts(t *testing.T, quick bool) {
	files, err := filepath.Glob(filepath.Join("testdata", "*.txt"))
	testkit.Check(t, err)
	testscript.Run(t, testscript.Params{
		Files: slices.DeleteFunc(files, func(file string) bool { return isQuickScript(file) != quick }),
		Setup: func(env *testscript.Env) error {
			env.Setenv("GOGC", "400")                 // most commands then exit before their first garbage collection
			env.Setenv("GORACE", "atexit_sleep_ms=0") // by default, each command would take a second longer
			env.Setenv("HOME", env.WorkDir+"/home")
			env.Setenv("XDG_CONFIG_HOME", env.WorkDir+"/home/config")
			for i := range 9 {
				port, release, err := testkit.ClaimPort()
				if err != nil {
					return err
				}
				env.Defer(release)
				env.Setenv(fmt.Sprintf("PORT%d", i), strconv.Itoa(port))
			}
			return nil
		},
		Cmds: map[string]func(ts *testscript.TestScript, neg bool, args []string){
			"waitlog":   waitLog,
			"completes": completes,
			"json":      printsJSON,
			"capture":   capture,
			"changes":   changes,
			"asks":      asks,
		},
		Condition: func(name string) (bool, error) {
			if name != "bash-completion" {
				return false, fmt.Errorf("unknown condition %s", name)
			}
			_, err := os.Stat("/usr/share/bash-completion/bash_completion")
			return err == nil, nil
		},
	})
}

// TestFlagHelp: text in backquotes takes the place of a flag's type in the help, so it has to be a word.
func TestFlagHelp(t *testing.T) {
	t.Parallel()
	var look func(*cobra.Command)
	look = func(c *cobra.Command) {
		c.Flags().VisitAll(func(f *pflag.Flag) {
			if kind, _ := pflag.UnquoteUsage(f); strings.ContainsAny(kind, " \"") {
				t.Errorf("%s: the help says --%s %s", c.CommandPath(), f.Name, kind)
			}
		})
		for _, sub := range c.Commands() {
			look(sub)
		}
	}
	look(newRoot(""))
}

// completes wants a completion that matches a pattern, for the command line that follows. A busy machine may not answer a shell in time, so it
// asks again.
func completes(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: completes PATTERN WORD...")
	}
	want := regexp.MustCompile("(?m)" + args[0])
	ts.Check(testkit.PollSlowly(context.Background(), testkit.Patience, func() error {
		ts.Check(ts.Exec("holdfast", append([]string{"__complete"}, args[1:]...)...))
		if !want.MatchString(ts.ReadFile("stdout")) {
			return fmt.Errorf("%q: no completion matches %s", args[1:], args[0])
		}
		return nil
	}))
}

// printsJSON runs holdfast with -o json and requires that it prints one JSON value: json WORD...
func printsJSON(ts *testscript.TestScript, neg bool, args []string) {
	if neg {
		ts.Fatalf("usage: json WORD...")
	}
	ts.Check(ts.Exec("holdfast", append(args, "-o", "json")...))
	if !json.Valid([]byte(ts.ReadFile("stdout"))) {
		ts.Fatalf("the output is not one JSON value")
	}
}

// capture sets a variable to the first group of a match in the last output: capture NAME PATTERN.
func capture(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 {
		ts.Fatalf("usage: capture NAME PATTERN")
	}
	m := regexp.MustCompile(args[1]).FindStringSubmatch(ts.ReadFile("stdout"))
	if len(m) < 2 {
		ts.Fatalf("nothing matches %s", args[1])
	}
	ts.Setenv(args[0], m[1])
}

// waitLog waits until a file holds a text: waitlog FILE TEXT.
func waitLog(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 {
		ts.Fatalf("usage: waitlog FILE TEXT")
	}
	ts.Check(testkit.Poll(context.Background(), testkit.Patience, func() error {
		data, err := os.ReadFile(ts.MkAbs(args[0]))
		if err == nil && !strings.Contains(string(data), args[1]) {
			return fmt.Errorf("want %q in %s, got:\n%s", args[1], args[0], data)
		}
		return err
	}))
}

// brokenOutput is an output that cannot be written.
type brokenOutput struct{}

func (brokenOutput) Write([]byte) (int, error) { return 0, syscall.ENOSPC }

func TestFailedOutputFailsCommand(t *testing.T) {
	t.Parallel()
	careless := &cobra.Command{Use: "careless", Run: func(cmd *cobra.Command, _ []string) { io.WriteString(cmd.OutOrStdout(), "x") }}
	for _, args := range [][]string{{"careless"}, {"--help"}, {"completion", "bash"}} {
		root := newRoot("")
		root.AddCommand(careless)
		root.SetArgs(args)
		root.SetOut(brokenOutput{})
		root.SetErr(io.Discard)
		var stderr strings.Builder
		if code := cmdutil.Execute(t.Context(), root, &stderr); code != 1 || !strings.Contains(stderr.String(), syscall.ENOSPC.Error()) {
			t.Errorf("%q: exit code %d, %s", args, code, &stderr)
		}
	}
}

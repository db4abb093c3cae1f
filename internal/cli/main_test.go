package cli

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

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

func TestScripts(t *testing.T) {
	t.Parallel()
	testscript.Run(t, testscript.Params{
		Dir: "testdata",
		Setup: func(env *testscript.Env) error {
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
		Cmds: map[string]func(ts *testscript.TestScript, neg bool, args []string){"waitlog": waitLog, "completes": completes, "json": printsJSON, "capture": capture},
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
	for end := time.Now().Add(time.Minute); time.Now().Before(end); {
		ts.Check(ts.Exec("holdfast", append([]string{"__complete"}, args[1:]...)...))
		if want.MatchString(ts.ReadFile("stdout")) {
			return
		}
	}
	ts.Fatalf("%q: no completion matches %s", args[1:], args[0])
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
	deadline := time.NewTimer(30 * time.Second)
	defer deadline.Stop()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for {
		data, err := os.ReadFile(ts.MkAbs(args[0]))
		if err == nil && strings.Contains(string(data), args[1]) {
			return
		}
		select {
		case <-tick.C:
		case <-deadline.C:
			ts.Fatalf("%s does not hold %q (%v):\n%s", args[0], args[1], err, data)
		}
	}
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

//go:build unix

package cmdutil

import (
	"fmt"
	"os"
	"os/exec"
	"testing"

	"github.com/spf13/cobra"
)

func TestClosedPipeKillsOnlyListings(t *testing.T) {
	t.Parallel()
	const variable = "BROKEN_PIPE_COMMAND"
	if name := os.Getenv(variable); name != "" {
		root := NewRoot(&cobra.Command{Use: name, Run: func(cmd *cobra.Command, _ []string) {
			w := cmd.OutOrStdout()
			if name == "server" {
				w = LogOutput(w)
			}
			fmt.Fprintln(w, "line")
		}})
		root.SetArgs([]string{name})
		os.Exit(10 + Execute(t.Context(), root, os.Stderr))
	}
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	r.Close()
	for name, want := range map[string]int{"server": 10, "rotate": 11, "status": -1} {
		child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
		child.Env, child.Stdout = append(os.Environ(), variable+"="+name), w
		if err := child.Run(); child.ProcessState.ExitCode() != want {
			t.Errorf("%s: %v, want exit code %d", name, err, want)
		}
	}
}

package clustercmd

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"go.etcd.io/etcd/etcdctl/v3/ctlv3"

	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

// RunEtcdctl runs the embedded etcdctl with the arguments of this process, and returns the exit code.
// etcdctl prints its help and succeeds if a subcommand is unknown, so a script would take "user
// remove" or "snapshot status" for done. RunEtcdctl fails in that case.
func RunEtcdctl() int {
	cmdutil.KeepFromChildren(os.Getenv("ETCDCTL_CERT"), os.Getenv("ETCDCTL_KEY"))
	ran := false
	cobra.OnInitialize(func() { ran = true })
	ctlv3.MustStart() // exits the process if it fails
	args := os.Args[1:]
	words := commandWords(args)
	asksForHelp := func(a string) bool {
		return a == "help" || strings.HasPrefix(a, "-h") || strings.HasPrefix(a, "--help")
	}
	if ran || len(words) < 2 || slices.ContainsFunc(args, asksForHelp) {
		return 0
	}
	err := fmt.Errorf("unknown command %q for %q", words[1], "etcdctl "+words[0])
	if isCommand(args, "snapshot", "status") || isCommand(args, "snapshot", "restore") {
		err = cmdutil.WithHint(err, "run the command with etcdutl instead of etcdctl")
	}
	cmdutil.PrintError(os.Stderr, err)
	return 1
}

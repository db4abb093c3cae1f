package clustercmd

import (
	"errors"
	"fmt"
	"os"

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
	if ran || hasHelpFlag(args) {
		return 0
	}
	if err := ignoredArguments(args); err != nil {
		cmdutil.PrintError(os.Stderr, err)
		return 1
	}
	return 0
}

// ignoredArguments explains why etcdctl has run no command. It returns nil if args only ask for a
// list of commands.
func ignoredArguments(args []string) error {
	switch words := commandWords(args); {
	case len(words) > 1 && words[1] != "help":
		err := fmt.Errorf("unknown command %q for %q", words[1], "etcdctl "+words[0])
		if isCommand(args, "snapshot", "status") || isCommand(args, "snapshot", "restore") {
			return cmdutil.WithHint(err, "run the command with etcdutl instead of etcdctl")
		}
		return err
	case len(args) > len(beforeDashes(args))+1:
		return cmdutil.WithHint(errors.New("no command was run"), `put the command's name before "--"`)
	}
	return nil
}

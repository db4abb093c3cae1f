package clustercmd

import (
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/spf13/cobra"
	"go.etcd.io/etcd/etcdctl/v3/ctlv3"

	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

// RunEtcdctl runs the embedded etcdctl with the arguments of this process, and returns the exit code.
// etcdctl prints its help and succeeds if a subcommand is unknown, so a script would take "user
// remove" or "snapshot status" for done. RunEtcdctl fails in that case.
func RunEtcdctl() int {
	args := os.Args[1:]
	if movedToEtcdutl(args) {
		err := fmt.Errorf(`unknown command %q for "etcdctl snapshot"`, commandWords(args)[1])
		cmdutil.PrintError(os.Stderr, cmdutil.WithHint(err, "run the command with etcdutl instead of etcdctl"))
		return 1
	}
	cmdutil.KeepFromChildren(os.Getenv("ETCDCTL_CERT"), os.Getenv("ETCDCTL_KEY"))
	ran := false
	cobra.OnInitialize(func() { ran = true })
	ctlv3.MustStart() // exits the process if it fails
	if ran || hasHelpFlag(args) {
		return 0
	}
	if err := ignoredArguments(args); err != nil {
		cmdutil.PrintError(os.Stderr, err)
		return 1
	}
	return 0
}

// movedToEtcdutl reports whether args name a command that only etcdctl 3.5 and earlier have.
func movedToEtcdutl(args []string) bool {
	return !isCommand(args, "snapshot", "save") && (isCommand(args, "snapshot", "status") || isCommand(args, "snapshot", "restore"))
}

// ignoredArguments explains why etcdctl has run no command. It returns nil if args only ask for a
// list of commands.
func ignoredArguments(args []string) error {
	switch words := commandWords(args); {
	case len(words) > 1 && words[1] == "help":
	case len(words) > 1:
		return fmt.Errorf("unknown command %q for %q", words[1], "etcdctl "+words[0])
	case len(args) > len(words), slices.Contains(args, ""): // a flag may have taken the command as its value
		return cmdutil.WithHint(errors.New("no command was run"), `specify a command before any "--", and check that each flag has its value`)
	}
	return nil
}

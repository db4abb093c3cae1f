package cmdutil

import (
	"io"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
)

// surviveBrokenPipe makes a write to a standard stream without a reader fail, instead of killing
// the process.
func surviveBrokenPipe() {
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) // child processes would inherit signal.Ignore
}

// LogOutput prepares a standard stream for the log of a long-running program. If the log's reader
// exits, the program continues, and its exit code is not affected.
func LogOutput(w io.Writer) io.Writer {
	surviveBrokenPipe()
	if f, ok := OutputFile(w); ok {
		return f
	}
	return w
}

// printInTime prints a command's final error, and gives up if the reader has stopped. A server that
// has failed must exit, so that it is restarted.
func printInTime(w io.Writer, err error) bool {
	printed := make(chan struct{})
	go func() {
		defer close(printed)
		PrintError(w, err)
	}()
	select {
	case <-printed:
		return true
	case <-time.After(30 * time.Second):
		return false
	}
}

// changesInSteps reports whether cmd makes its change in several steps. `| head` must not kill such
// a command halfway, because the shell reports neither the signal nor the exit code.
func changesInSteps(cmd *cobra.Command) bool {
	return cmd.Name() != "status" && slices.ContainsFunc([]string{
		"rotate", "apply", "restore", "import", "join", "access add", "access remove", "cert revoke",
		"credential revoke", "ca revoke-grant", "ca import", "seal reencrypt",
	}, func(name string) bool { return strings.HasPrefix(cmd.CommandPath()+" ", "holdfast "+name+" ") })
}

package cli

import (
	"context"
	"crypto/fips140"
	"errors"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/cli/clustercmd"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/cli/consulcmd"
	"holdfast.dev/holdfast/internal/server/logs"
)

// Main runs the command line of this process and returns its exit code. builtFrom is the source
// revision that the linker has recorded, or empty.
func Main(builtFrom string) int {
	if fips140.Enforced() { // a member would fail at the first algorithm that is not approved
		cmdutil.PrintError(os.Stderr, cmdutil.WithHint(errors.New("GODEBUG=fips140=only is not supported"),
			"use GODEBUG=fips140=on; docs/SECURITY.md lists the algorithms that are not FIPS-approved"))
		return 1
	}
	revision := sourceRevision(builtFrom)
	if args, ok := consulcmd.WrapperArgs(os.Args); ok {
		return consulcmd.Run(args, revision)
	}
	disableCoreDumps()
	logs.LimitGRPC(os.Stderr)
	if code, done := runImageCommand(); done {
		return code
	}
	switch strings.TrimSuffix(filepath.Base(os.Args[0]), ".exe") {
	case "etcdctl":
		return clustercmd.RunEtcdctl()
	case "etcd":
		setPrivateUmask()
		return clustercmd.RunEtcd(os.Args[1:], revision)
	case "consul":
		setPrivateUmask()
		return consulcmd.Run(os.Args[1:], revision)
	}
	setPrivateUmask()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	// Importing etcdctl enables prefix matching for the whole process. A typo must not select a
	// command such as "standby promote".
	cobra.EnablePrefixMatching = false
	return cmdutil.Execute(ctx, newRoot(revision), os.Stderr)
}

// Command holdfast gives a cluster its secure control plane: a store that speaks etcd v3, service discovery that speaks
// Consul, certificate authorities, encryption at rest with Kubernetes' KMS v2.
//
// Job: flags, help, exit codes; the help texts are documentation. Not its job: everything else; a member is in internal/server/node. Linked as etcd
// the binary behaves as `holdfast etcd`, linked as consul as `holdfast consul`, linked as etcdctl as etcdctl.
//
// Invariants: an error is printed once, with a hint where there is one. Exit codes: 0 done, 1 failed, 2 wrong usage.
// A command whose standard output could not be written has failed.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/cobra"
	"go.etcd.io/etcd/etcdctl/v3/ctlv3"

	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/etcd/etcdflags"
	"holdfast.dev/holdfast/internal/server/node"
)

func main() { os.Exit(run()) }

func run() int {
	if args, ok := consulWrapper(os.Args); ok {
		return runConsul(args)
	}
	keepOutOfDumps()
	if len(os.Args) > 1 && slices.Contains([]string{"/usr/local/bin/etcd", "/usr/local/bin/etcdctl"}, os.Args[1]) {
		os.Args = os.Args[1:] // what people give etcd's image to run comes after the program of ours
	}
	switch strings.TrimSuffix(filepath.Base(os.Args[0]), ".exe") {
	case "etcdctl":
		ctlv3.MustStart() // exits the process if it fails
		return 0
	case "etcd":
		keepPrivate()
		return runEtcd(os.Args[1:])
	case "consul":
		keepPrivate()
		return runConsul(os.Args[1:])
	}
	keepPrivate()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	return execute(ctx, newRoot(), os.Stderr)
}

// execute runs a command, prints its error and returns the exit code.
func execute(ctx context.Context, root *cobra.Command, stderr io.Writer) (status int) {
	stdout := &checkedOutput{w: root.OutOrStdout()}
	root.SetOut(stdout)
	defer func() { status = stdout.exit(status, stderr) }()
	cmd, err := root.ExecuteContextC(ctx)
	var code exitCode
	switch {
	case err == nil:
		return 0
	case errors.As(err, &code):
		return int(code)
	}
	printError(stderr, err)
	if errors.Is(err, errUsage) || errors.Is(err, adminclient.ErrEndpoint) {
		fmt.Fprintf(stderr, "hint: %s --help\n", cmd.CommandPath())
		return 2
	}
	return 1
}

// exitCode is the error of a command that has already printed everything.
type exitCode int

func (c exitCode) Error() string { return fmt.Sprintf("exit code %d", int(c)) }

// errUsage is in the chain of errors about flags and arguments.
var errUsage = errors.New("wrong usage")

// usageError marks an error as one about flags and arguments, without changing its text.
type usageError struct{ error }

func (usageError) Is(target error) bool { return target == errUsage }

// printError prints an error and its hint.
func printError(w io.Writer, err error) {
	fmt.Fprintf(w, "error: %v\n", err)
	if hint := hintOf(err); hint != "" {
		fmt.Fprintf(w, "hint: %s\n", hint)
	}
}

// hintOf returns the hint of an error; empty if it has none.
func hintOf(err error) string {
	var f *fault.Error
	var h *hinted
	switch {
	case errors.As(err, &f) && f.Hint != "":
		return f.Hint
	case errors.As(err, &h):
		return h.hint
	}
	return ""
}

func newRoot() *cobra.Command {
	root := &cobra.Command{
		Use:   "holdfast",
		Short: "A secure control plane for a cluster: store, service discovery, certificate authorities, keys",
		Long: `Holdfast is one binary that gives a cluster its secure control plane: a store that speaks etcd v3, service discovery that
speaks Consul, certificate authorities, and encryption at rest with Kubernetes' KMS v2. All data is in one replicated, sealed state.

  holdfast server              start a secured member: own CA, mutual TLS, sealed disk; no flags needed
  holdfast ctl put foo bar     all of etcdctl, with endpoints and certificates from the context that the server has written
  holdfast status              members, leader, sealing, certificates, weakenings in force
  holdfast audit show          who has done what; audit verify proves that nothing is missing
  holdfast context list        the clusters that this user has certificates for; context use selects one
  holdfast token create        admit another member: holdfast server --join-file FILE
  holdfast join                the same for a member that runs already, and that nobody has used yet
  holdfast ca init web         a certificate authority in the cluster; then ca issue, sign, revoke, crl, certs
  holdfast credential list     everything that grants access; credential revoke ends it
  holdfast cert agent DIR      keep certificates on a host fresh, for programs that only read files
  holdfast docker authz DIR    have dockerd refuse revoked clients; holdfast proxy serves a local socket over mutual TLS
  holdfast backup TO           write all data of the cluster to a file; holdfast restore makes a cluster from it
  holdfast seal ...            keys of the disk, recovery codes, encryption of values with a Kubernetes EncryptionConfiguration
  holdfast kms ...             serve a kube-apiserver's KMS v2 requests with keys of the cluster
  holdfast doctor etcd         say what is open in the etcd, Consul, Docker or Kubernetes that you run today
  holdfast bench put           measure this cluster, or any etcd endpoint, under load
  holdfast completion bash     completions for your shell; --help has the lines that put them in place
  holdfast etcd ...            run in place of etcd, with etcd's flags, ETCD_* variables and configuration file
  holdfast consul agent ...    run in place of a Consul agent, with Consul's flags and configuration files

Linked as "etcd" the binary behaves as "holdfast etcd", linked as "consul" as "holdfast consul", linked as "etcdctl" as etcdctl.`,
		SilenceErrors: true, SilenceUsage: true,
	}
	root.Version = versionText()
	root.SetVersionTemplate("{{.Version}}")
	root.SetFlagErrorFunc(flagError)
	root.AddCommand(newServer(), newEtcd(), newConsul(), newCtl(), newContext(), newStatus(), newUpgrade(), newAudit(), newToken(), newJoin(), newCA(), newCredential(), newCert(), newRotate(), newDocker(), newSwarm(), newProxy(), newSeal(), newBackup(), newRestore(), newFollow(), newReadOnly(), newImport(), newKMS(), newBench(), newDebug(), newDoctor(), newDemo(), newCompletion(), newVersion())
	root.AddCommand(newManPages())
	strictArgs(root)
	checkPathFlags(root)
	root.PersistentPreRunE = checkInput
	addCompletions(root)
	return root
}

// flagError makes a usage error of a bad flag. Behind a mistyped command all of its flags are unknown, so the command is named instead.
func flagError(cmd *cobra.Command, err error) error {
	if args := cmd.Flags().Args(); cmd.HasSubCommands() && len(args) > 0 && len(near(cmd, args[0])) > 0 {
		return unknownCommand(cmd, args)
	}
	return usageError{err}
}

// strictArgs turns a wrong number of arguments and an unknown command into usage errors.
func strictArgs(c *cobra.Command) {
	switch inner := c.Args; {
	case inner != nil:
		c.Args = func(cmd *cobra.Command, args []string) error {
			if inner(cmd, args) == nil {
				return nil
			}
			// A command such as `holdfast backup TO` takes arguments of its own: then the first one is a mistyped command only if one is like it.
			takesArgs := len(args) > 0 && inner(cmd, args[:1]) == nil
			if cmd.HasSubCommands() && len(args) > 0 && (!takesArgs || len(near(cmd, args[0])) > 0) {
				return unknownCommand(cmd, args)
			}
			return usageError{fmt.Errorf("wrong number of arguments (%d): %s", len(args), strings.TrimSuffix(cmd.UseLine(), " [flags]"))}
		}
	case c.HasSubCommands() && !c.Runnable(): // cobra would print the help and exit with 0
		c.Args, c.DisableFlagsInUseLine = unknownCommand, true
		c.RunE = func(cmd *cobra.Command, _ []string) error { return cmd.Help() }
	}
	for _, sub := range c.Commands() {
		strictArgs(sub)
	}
}

// unknownCommand refuses arguments of a command that has only subcommands.
func unknownCommand(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	text := fmt.Sprintf("unknown command %q for %q", args[0], cmd.CommandPath())
	if names := near(cmd, args[0]); len(names) > 0 {
		text += ": did you mean " + strings.Join(names, " or ") + "?"
	}
	return usageError{errors.New(text)}
}

// near returns the subcommands whose names are like word.
func near(cmd *cobra.Command, word string) []string {
	cmd.SuggestionsMinimumDistance = 2
	return cmd.SuggestionsFor(word)
}

func newVersion() *cobra.Command {
	return &cobra.Command{
		Use: "version", Short: "Print the version", Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			_, err := io.WriteString(cmd.OutOrStdout(), versionText())
			return err
		},
	}
}

// versionText returns the output of `holdfast version` and `holdfast --version`.
func versionText() string {
	text := fmt.Sprintf("Holdfast %s\netcd API %s\n", node.Version, etcdflags.Version)
	if rev := revision(); rev != "" {
		text += fmt.Sprintf("revision %s\n", rev)
	}
	return text + fmt.Sprintf("%s %s/%s\n", runtime.Version(), runtime.GOOS, runtime.GOARCH)
}

// builtFrom is the source revision of a packaged binary. The linker sets it: what the go command writes by itself also depends on the tags of
// the clone, and the same revision has to give the same bits.
var builtFrom = ""

// revision is the source revision that the binary was built from; empty if that is unknown.
func revision() string {
	if builtFrom != "" {
		return builtFrom
	}
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return ""
	}
	for _, s := range info.Settings {
		if s.Key == "vcs.revision" {
			return s.Value
		}
	}
	return ""
}

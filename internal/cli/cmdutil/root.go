package cmdutil

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api/adminclient"
)

// NewRoot returns a root command with the given subcommands. All subcommands report invalid flags
// and arguments as usage errors, and validate paths and addresses before they run.
func NewRoot(commands ...*cobra.Command) *cobra.Command {
	root := &cobra.Command{Use: "holdfast", SilenceErrors: true, SilenceUsage: true, PersistentPreRunE: checkInput}
	root.SetFlagErrorFunc(flagError)
	root.AddCommand(commands...)
	strictArgs(root)
	checkPathFlags(root)
	refuseEmptyFlags(root)
	return root
}

// Execute runs a command, prints its error and returns the exit code.
func Execute(ctx context.Context, root *cobra.Command, stderr io.Writer) (status int) {
	stdout := NewCheckedOutput(root.OutOrStdout())
	root.SetOut(stdout)
	defer func() { status = stdout.Exit(status, stderr) }()

	cmd, err := root.ExecuteContextC(ctx)
	if err == nil {
		err = unknownSubcommand(cmd) // With --help, cobra prints the parent's help and succeeds.
	}

	var code ExitCode
	switch {
	case err == nil:
		return 0
	case errors.As(err, &code):
		return int(code)
	}
	if !printInTime(stderr, reviseHint(cmd, err)) {
		return 1
	}
	if errors.Is(err, ErrUsage) || errors.Is(err, adminclient.ErrEndpoint) {
		fmt.Fprintf(stderr, "hint: %s --help\n", cmd.CommandPath())
		return 2
	}
	return 1
}

// flagError converts a flag parsing error into a usage error. If a subcommand was mistyped, all of
// its flags are unknown, so flagError reports the unknown command instead.
func flagError(cmd *cobra.Command, err error) error {
	if unknown := unknownSubcommand(cmd); unknown != nil {
		return unknown
	}
	return UsageError(err)
}

// unknownSubcommand returns an error if cmd has subcommands, and its first argument names none of
// them. No command takes both subcommands and arguments.
func unknownSubcommand(cmd *cobra.Command) error {
	args := cmd.Flags().Args()
	if !cmd.HasSubCommands() || len(args) == 0 {
		return nil
	}
	if slices.ContainsFunc(cmd.Commands(), func(sub *cobra.Command) bool { return sub.Name() == args[0] }) {
		return nil // cobra does not look for the subcommand in `holdfast --help status`.
	}
	return UnknownCommand(cmd, args)
}

// strictArgs makes c and its subcommands report an unknown command or a wrong number of arguments
// as a usage error.
func strictArgs(c *cobra.Command) {
	switch inner := c.Args; {
	case inner != nil:
		c.Args = func(cmd *cobra.Command, args []string) error {
			if inner(cmd, args) == nil {
				return nil
			}
			if cmd.HasSubCommands() && len(args) > 0 {
				return UnknownCommand(cmd, args)
			}
			return UsageError(fmt.Errorf("wrong number of arguments (%d): %s", len(args), strings.TrimSuffix(cmd.UseLine(), " [flags]")))
		}
	case c.HasSubCommands() && !c.Runnable(): // cobra would print the help and exit with 0
		c.Args, c.DisableFlagsInUseLine = UnknownCommand, true
		c.RunE = func(cmd *cobra.Command, _ []string) error { return cmd.Help() }
	}
	for _, sub := range c.Commands() {
		strictArgs(sub)
	}
}

// IsHelpArgument reports whether arg is a help request. IsHelpArgument is intended for commands
// that parse their own flags.
func IsHelpArgument(arg string) bool {
	return arg == "-h" || arg == "-help" || arg == "--help" || arg == "help"
}

package backupcmd

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

func newBackupRecovery() *cobra.Command {
	cmd := &cobra.Command{
		Use: "recovery", Short: "Manage the cluster's backup recovery code",
		Example: `  holdfast backup recovery create --if-missing >> code
  holdfast backup recovery show`,
	}
	var t, shown cmdutil.Target
	var yes, ifMissing bool
	create := &cobra.Command{
		Use: "create", Short: "Create the backup recovery code and print it once", Args: cobra.NoArgs,
		Long: `Create the cluster's backup recovery code and print it. The cluster does not
store the code. Anyone who has both the code and a backup can read all of the
cluster's data. Existing backups must still be decrypted with the previous code.

The new code takes effect only after it has been printed successfully. The
command replaces a code only after a confirmation, or with --yes. With
--if-missing, it changes nothing if the cluster has a code. Append the output to
a file with >>, because > would erase the stored code on a second run.

A member's data directory has a separate recovery code. To create a data
directory recovery code, use "holdfast seal recovery create".`,
		Example: `  holdfast backup recovery create
  holdfast backup recovery create --if-missing >> code`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			change := cmdutil.NewCodeChange(cmd, &t, api.BackupCode, yes)
			change.IfMissing = ifMissing
			if err := change.Prepare(cmd.Context()); err != nil {
				return err
			}
			previous := change.Previous()
			if ifMissing && previous != "" {
				return printCodeKept(cmd, change)
			}
			if err := change.Apply(cmd.Context()); err != nil {
				return err
			}
			if previous != "" {
				fmt.Fprintf(cmd.ErrOrStderr(), "replaced the recovery code %s; keep it for the backups that were taken while it was active\n", previous)
			}
			fmt.Fprintln(cmd.ErrOrStderr(), "the recovery code is now active and will not be shown again: write it down and store it separately from the backups\nyou can now take a backup with `holdfast backup create TO`, or schedule backups with `holdfast backup schedule TO`")
			return nil
		},
	}
	cmdutil.AddResultFlag(create)
	create.Flags().BoolVar(&ifMissing, "if-missing", false, "change nothing if the cluster already has a recovery code")
	cmdutil.AddYesFlag(create, &yes)
	t.AddFlags(create)
	t.AddUserFlag(create)
	show := &cobra.Command{
		Use: "show", Short: "Show the active code's ID and the backup signing key", Args: cobra.NoArgs,
		Example: "  holdfast backup recovery show",
		RunE: func(cmd *cobra.Command, _ []string) error {
			s, err := api.ShowBackupCode.Call(cmd.Context(), &shown, api.None{})
			if err != nil {
				return err
			}
			if s.Code == "" {
				return fault.New(fault.NotFound, "there is no recovery code").WithHint("create one: holdfast backup recovery create")
			}
			if cmdutil.WantsJSON(cmd) {
				return cmdutil.PrintJSON(cmd.OutOrStdout(), s)
			}
			w := cmdutil.NewTable(cmd.OutOrStdout())
			w.Printf("code\t%s\ncreated\t%s by %s\nsigner\t%s\n", s.Code, s.Created.Format(time.RFC3339), s.By, s.Signer)
			if s.Pending != "" {
				w.Printf("pending code\t%s, not confirmed\n", s.Pending)
			}
			switch s.RootKey {
			case backuptypes.RootKeyKept:
				w.Printf("root CA key\tin every backup\n")
			case backuptypes.RootKeyMissing:
				if s.RootKeyCode != "" {
					w.Printf("root CA key\tonly the previous code %s opens it, until the member that holds the key runs; keep that code\n", s.RootKeyCode)
					break
				}
				w.Printf("root CA key\tnot in backups: the member that holds the key has not run since the code was created\n")
			}
			return w.Flush()
		},
	}
	cmdutil.AddResultFlag(show)
	shown.AddFlags(show)
	shown.AddUserFlag(show)
	cmd.AddCommand(create, show)
	return cmd
}

// printCodeKept reports that --if-missing has found a code.
func printCodeKept(cmd *cobra.Command, change *cmdutil.CodeChange) error {
	id := change.Previous()
	fmt.Fprintf(cmd.ErrOrStderr(), "the cluster already has the recovery code %s; nothing was changed\n", id)
	change.WarnErasedCode()
	if !cmdutil.WantsJSON(cmd) {
		return nil
	}
	return cmdutil.PrintJSON(cmd.OutOrStdout(), map[string]string{"existing": id})
}

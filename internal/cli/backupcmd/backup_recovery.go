package backupcmd

import (
	"fmt"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

func newBackupRecovery() *cobra.Command {
	cmd := &cobra.Command{
		Use: "recovery", Short: "Manage the cluster's backup recovery code",
		Example: `  holdfast backup recovery create > code
  holdfast backup recovery show`,
	}
	var t, shown cmdutil.Target
	var yes bool
	create := &cobra.Command{
		Use: "create", Short: "Create the backup recovery code and print it once", Args: cobra.NoArgs,
		Long: `Create the cluster's backup recovery code and print it. The cluster does not
store the code. Anyone who has both the code and a backup can read all of the
cluster's data. Existing backups must still be decrypted with the previous code.

The new code takes effect only after it has been printed successfully. On a
terminal, the command asks for confirmation before it replaces a code.

A member's data directory has a separate recovery code. To create a data
directory recovery code, use "holdfast seal recovery create".`,
		Example: "  holdfast backup recovery create > code",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := cmdutil.NewCodeChange(cmd, &t, cmdutil.PathBackupCode, yes).Run(cmd.Context()); err != nil {
				return err
			}
			fmt.Fprintln(cmd.ErrOrStderr(), "the recovery code is now active and will not be shown again: write it down and store it separately from the backups\nany previous code decrypts only the backups that were taken while it was active\nyou can now take a backup with `holdfast backup TO`, or schedule backups with `holdfast backup schedule TO`")
			return nil
		},
	}
	cmdutil.AddResultFlag(create)
	cmdutil.AddYesFlag(create, &yes)
	t.AddFlags(create)
	t.AddUserFlag(create)
	show := &cobra.Command{
		Use: "show", Short: "Show the active code's ID and the backup signing key", Args: cobra.NoArgs,
		Example: "  holdfast backup recovery show",
		RunE: func(cmd *cobra.Command, _ []string) error {
			var s backup.RecoveryStatus
			if err := cmdutil.Call(cmd.Context(), &shown, "backup/recovery", nil, &s); err != nil {
				return err
			}
			if s.Code == "" {
				return fault.New(fault.NotFound, "there is no recovery code").WithHint("create one: holdfast backup recovery create")
			}
			if cmdutil.WantsJSON(cmd) {
				return cmdutil.PrintJSON(cmd.OutOrStdout(), s)
			}
			w := tabwriter.NewWriter(cmd.OutOrStdout(), 0, 4, 2, ' ', 0)
			fmt.Fprintf(w, "code\t%s\ncreated\t%s by %s\nsigner\t%s\n", s.Code, s.Created.Format(time.RFC3339), s.By, s.Signer)
			switch s.RootKey {
			case backup.RootKeyKept:
				fmt.Fprintln(w, "root CA key\tin every backup")
			case backup.RootKeyMissing:
				fmt.Fprintln(w, "root CA key\tnot in backups: the member that holds the key has not run since the code was created")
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

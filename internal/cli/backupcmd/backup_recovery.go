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
		Use: "recovery", Short: "The recovery code of the cluster's backups",
		Example: `  holdfast backup recovery create > code
  holdfast backup recovery show`,
	}
	var t, shown cmdutil.Target
	var yes bool
	create := &cobra.Command{
		Use: "create", Short: "Create the recovery code, shown once", Args: cobra.NoArgs,
		Long: `Create the recovery code of the cluster's backups and print it. The code is not
stored anywhere. The code and a backup together reveal all data of the cluster.
Older backups still need the previous code.

The code takes effect only after it was written. On a terminal, the command asks
before it replaces a code.

A member's data directory has a different code: holdfast seal recovery create.`,
		Example: "  holdfast backup recovery create > code",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := cmdutil.NewCodeChange(cmd, &t, cmdutil.PathBackupCode, yes).Run(cmd.Context()); err != nil {
				return err
			}
			fmt.Fprintln(cmd.ErrOrStderr(), "the code is in force: write it down and keep it apart from the backups; it is shown only this once\nif there was a code before, it opens the backups of its time, and none from now on\nnext: holdfast backup TO, or holdfast backup schedule TO")
			return nil
		},
	}
	cmdutil.AddResultFlag(create)
	cmdutil.AddYesFlag(create, &yes)
	t.AddFlags(create)
	t.AddUserFlag(create)
	show := &cobra.Command{
		Use: "show", Short: "Show which code is in force, and the key that signs backups", Args: cobra.NoArgs,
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
			fmt.Fprintf(w, "code\t%s\nmade\t%s by %s\nsigner\t%s\n", s.Code, s.Created.Format(time.RFC3339), s.By, s.Signer)
			switch s.RootKey {
			case backup.RootKeyKept:
				fmt.Fprintln(w, "key of the cluster's root\tin every backup")
			case backup.RootKeyMissing:
				fmt.Fprintln(w, "key of the cluster's root\tnot in backups: the member that has it has not run since the code was made")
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

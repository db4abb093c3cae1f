package pkicmd

import (
	"fmt"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

func newRotateBackup() *cobra.Command {
	var t authorityTarget
	var out string
	var yes bool
	cmd := &cobra.Command{
		Use: "backup", Short: "Replace the keys that encrypt and sign backups; makes a new recovery code", Args: cobra.NoArgs,
		Long: `Replace the key that backups are encrypted for and the key that signs them, and print the new recovery code. It is stored nowhere else, and
no other code opens a backup from now on. Earlier backups open with the code of their time: keep that until they are gone.

A schedule makes a new whole state at once, and standbys go on following. Whoever opens backups with --identity needs the new signer for
--signed-by: holdfast backup recovery show.

The keys change only after the new code was written. On a terminal, the command
asks before it replaces a code.`,
		Example: "  holdfast rotate backup --code-out new-code",
		RunE: func(cmd *cobra.Command, _ []string) error {
			file, err := cmdutil.CreateFile(out, 0o600)
			if err != nil {
				return err
			}
			defer file.Discard()
			change := cmdutil.NewCodeChange(cmd, &t.Target, cmdutil.PathBackupRotate, yes)
			if out != "" {
				change.File, change.FileName = file, out
			}
			switch err := change.Run(cmd.Context()); {
			case err != nil:
				return err
			case out != "" && change.AsJSON:
				return cmdutil.PrintJSON(cmd.OutOrStdout(), map[string]string{"file": out})
			case change.AsJSON:
				return nil
			case out != "":
				fmt.Fprintln(cmd.OutOrStdout(), "the new recovery code is in", out)
			}
			fmt.Fprintln(cmd.ErrOrStderr(), "backups have new keys; "+keepCodes)
			return nil
		},
	}
	cmd.Flags().StringVar(&out, "code-out", "", "new `FILE` for the recovery code, instead of printing it")
	cmdutil.AddYesFlag(cmd, &yes)
	t.flags(cmd)
	t.AddUserFlag(cmd)
	return cmd
}

const keepCodes = "keep the new code apart from the backups, and the former one for older backups"

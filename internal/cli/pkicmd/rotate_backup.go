package pkicmd

import (
	"fmt"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

func newRotateBackup() *cobra.Command {
	var t authorityTarget
	var out, confirm string
	var yes bool
	cmd := &cobra.Command{
		Use: "backup", Short: "Rotate the backup keys and create a new recovery code", Args: cobra.NoArgs,
		Long: `Rotate the keys that encrypt and sign backups, and print the new recovery code.
The cluster does not store the code. Previous codes cannot decrypt new backups.
Existing backups require the code that was active at the time of the backup.
Keep each previous code until its backups are deleted.

A backup schedule takes a new full backup immediately, and standbys continue to
replicate. If you decrypt backups with --identity, pass the new signer to
--signed-by. To print the signer, run "holdfast backup recovery show".

The keys are rotated only after the new code has been written successfully. The
command replaces a code only after a confirmation, or with --yes.

With --code-out -, as under "kubectl exec", the previous keys stay in force
until you pass the saved code to --confirm. Only a confirmed change that is
redirected to a file takes effect at once.`,
		Example: `  holdfast rotate backup --code-out new-code

  kubectl exec holdfast-0 -- holdfast rotate backup --code-out - > new-code
  kubectl exec -i holdfast-0 -- holdfast rotate backup --confirm - < new-code`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			change := cmdutil.NewCodeChange(cmd, &t.Target, api.BackupKeys, yes)
			if cmd.Flags().Changed("confirm") {
				id, changed, text, err := confirmBackupCode(cmd, change, confirm)
				if err != nil {
					return err
				}
				return cmdutil.PrintResult(cmd, map[string]any{"codeId": id, "changed": changed}, "%s\n", text)
			}
			if err := cmdutil.RequireDurable(cmd, "code-out", t.Throwaway(cmd)); err != nil {
				return err
			}
			if out == cmdutil.Stdout {
				out = ""
				// A script without --yes cannot answer the question, so its --confirm is the answer.
				cannotAnswer := !yes && !cmdutil.OnTerminal(cmd)
				change.Pending = cannotAnswer || cmdutil.IsRelay(cmd.OutOrStdout())
			}
			file, err := cmdutil.CreateFile(out, 0o600)
			if err != nil {
				return err
			}
			defer file.Discard()
			if out != "" {
				change.File, change.FileName = file, out
			}
			switch err := change.Run(cmd.Context()); {
			case err != nil:
				return err
			case change.Pending:
				fmt.Fprintln(cmd.ErrOrStderr(), "the new recovery code is NOT active yet. To rotate the backup keys, "+cmdutil.ConfirmAdvice("rotate backup"))
				return nil
			case out != "" && change.AsJSON:
				return cmdutil.PrintJSON(cmd.OutOrStdout(), map[string]string{"file": out})
			case change.AsJSON:
				return nil
			case out != "":
				fmt.Fprintln(cmd.OutOrStdout(), "the new recovery code is in", out)
			}
			fmt.Fprintln(cmd.ErrOrStderr(), "rotated the backup keys; "+recoveryCodeAdvice)
			return nil
		},
	}
	cmd.Flags().StringVar(&out, "code-out", "", "write the recovery code to this new `FILE` instead of standard output")
	cmdutil.AcceptStdout(cmd, "code-out")
	cmd.Flags().StringVar(&confirm, "confirm", "", "activate or check the printed code that you have saved in `FILE`; - reads standard input")
	cmd.MarkFlagsMutuallyExclusive("confirm", "code-out")
	cmdutil.AddEphemeralFlag(cmd)
	cmdutil.AddYesFlag(cmd, &yes)
	t.flags(cmd)
	t.AddUserFlag(cmd)
	return cmd
}

const recoveryCodeAdvice = "store the new code separately from the backups, and keep the previous code for older backups"

// confirmBackupCode activates the code in file, and describes the result.
func confirmBackupCode(cmd *cobra.Command, change *cmdutil.CodeChange, file string) (id string, changed bool, text string, err error) {
	code, err := cmdutil.ReadConfirmed(cmd, file)
	if err == nil {
		id, changed, err = change.Confirm(cmd.Context(), code)
	}
	if !changed {
		return id, false, "confirmed the recovery code " + id + ", which is already active", err
	}
	return id, true, "rotated the backup keys, and activated the recovery code " + id + "; " + recoveryCodeAdvice, err
}

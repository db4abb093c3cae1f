package backupcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/base/shell"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

// NewBackup returns the command `holdfast backup`.
func NewBackup() *cobra.Command {
	cmd := &cobra.Command{
		Use: "backup", Short: "Back up the cluster, once or on a schedule", DisableFlagsInUseLine: true,
		Long: `Back up the cluster, once or on a schedule. To create a new cluster from a
backup and the backup recovery code, use "holdfast restore".`,
		Example: `  holdfast backup recovery create
  holdfast backup create /mnt/backups/
  holdfast backup schedule s3://backups/production`,

		// The missing command matters more than the flags that it would have accepted.
		FParseErrWhitelist: cobra.FParseErrWhitelist{UnknownFlags: true},
		RunE:               refuseBackupWithoutCommand,
	}
	cmd.AddCommand(newBackupCreate(), newBackupRecovery(), newBackupSchedule(), newBackupStatus(), newBackupList(), newBackupVerify(), newBackupPrune())
	for _, guess := range backupGuesses {
		cmdutil.Suggest(cmd, guess.words, strings.TrimPrefix(guess.command, "holdfast "))
	}
	return cmd
}

// refuseBackupWithoutCommand fails even without arguments, where other groups print their help. A
// scheduled job would take the exit code 0 for a backup.
func refuseBackupWithoutCommand(cmd *cobra.Command, args []string) error {
	err := cmdutil.UnknownCommand(cmd, args)
	if err == nil {
		err = cmdutil.UsageError(errors.New(`"holdfast backup" requires a command`))
	}
	return cmdutil.WithHint(err, "to take a backup, run: holdfast backup create TO")
}

func newBackupCreate() *cobra.Command {
	var t cmdutil.Target
	var recipients []string
	var local bool
	var output string
	cmd := &cobra.Command{
		Use: "create TO", Short: "Write a full backup to a new file", Args: cobra.ExactArgs(1),
		Long: `Write a full backup of the cluster to a new file. The backup contains keys with
their revisions and leases, users, Consul KV entries, services, CAs, revocations
and KMS keys. The cluster continues to serve requests during the backup.

The destination (TO) is a new file, a directory, s3://BUCKET/PREFIX, or - for
standard output. A backup never overwrites a file. If the file name could be
mistaken for a subcommand, prefix it with "./".

The file is encrypted for the cluster's backup recovery code and for every
--recipient. Create the code once with "holdfast backup recovery create". To
create a new cluster from the file and the code, use "holdfast restore".

For point-in-time recovery, use "holdfast backup schedule".`,
		Example: `  holdfast backup create /mnt/backups/
  holdfast backup create s3://backups/production --output json

  # For Consul agents, specify the HTTP address of a server.
  holdfast backup create consul.backup --endpoints http://127.0.0.1:8500`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := checkBackupDestination(cmd, args[0]); err != nil {
				return err
			}
			if output == "json" && args[0] == "-" {
				return cmdutil.UsageError(errors.New("--output json cannot be used when the backup is written to standard output"))
			}
			members, err := t.Client()
			if err != nil {
				return err
			}
			q := api.BackupQuery{Recipients: recipients}
			if local {
				q.Local = "true"
			}
			p := cmdutil.NewProgress(cmd.ErrOrStderr(), "written")
			file, err := WriteBackup(cmd.Context(), args[0], cmd.OutOrStdout(), func(ctx context.Context, begin func() (io.Writer, error)) error {
				return api.TakeBackup.Copy(ctx, members, q, func() (io.Writer, error) {
					w, err := begin()
					return io.MultiWriter(w, p), err
				})
			})
			p.End()
			if err != nil {
				return err
			}
			if err := printWritten(cmd, file, output); err != nil {
				return err
			}
			s, err := api.ShowBackupCode.Call(cmd.Context(), members, api.None{})
			if err == nil && s.RootKey == backuptypes.RootKeyMissing {
				fmt.Fprintln(cmd.ErrOrStderr(), "the backup does not contain the root CA key: the member that holds the key has not run since the recovery code was created")
			}
			return nil
		},
	}
	t.AddFlags(cmd)
	t.AddUserFlag(cmd)
	f := cmd.Flags()
	f.StringArrayVar(&recipients, "recipient", nil, "also encrypt the backup for this age public key (age1…; repeatable)")
	f.BoolVar(&local, "local", false, "back up the local state of a single member without requiring quorum; recent writes may be missing")
	cmdutil.AddOutputFlag(cmd, &output)
	return cmd
}

func printWritten(cmd *cobra.Command, f *writtenBackup, output string) error {
	w := cmd.ErrOrStderr()
	if f.Path == "-" {
		fmt.Fprintf(w, "wrote %s to standard output\n", userfile.RoundedSize(f.bytes))
		return nil
	}
	if f.checked {
		fmt.Fprintf(w, "wrote %s to %s\n", userfile.RoundedSize(f.bytes), f.Path)
	} else {
		fmt.Fprintf(w, "S3 acknowledged %s for %s\nnot checked: these credentials are not allowed to read the file (s3:GetObject)\n", userfile.RoundedSize(f.bytes), f.Path)
	}
	fmt.Fprintf(w, "check it: holdfast backup verify %s\n", shell.Quote(f.Path))
	if output != "json" {
		return nil
	}
	return cmdutil.PrintJSON(cmd.OutOrStdout(), map[string]any{
		"file": f.Path, "bytes": f.bytes, "sha256": fmt.Sprintf("%x", f.sum.Sum(nil)), "checked": f.checked,
		"cluster": fmt.Sprintf("%016x", f.info.Cluster), "revision": f.info.Revision, "time": f.info.Time.Format(time.RFC3339Nano),
	})
}

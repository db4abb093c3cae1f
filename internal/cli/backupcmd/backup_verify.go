package backupcmd

import (
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/restore"
	"holdfast.dev/holdfast/internal/base/faultinject"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/server/rebuild"
)

func newBackupVerify() *cobra.Command {
	var o sourceFlags
	var output string
	cmd := &cobra.Command{
		Use: "verify FROM", Short: "Check that a backup can be restored, without restoring it", Args: cobra.ExactArgs(1),
		Long: `Verify a backup by reading every file that "holdfast restore" would use with the
same arguments. The command checks that the key decrypts each file, that each
file is signed by the cluster, and that no file is missing or corrupt. No files
are written.

For scheduled backups, the command reads the latest full backup before the point
in time, and the later backups from which a restore carries over revocations.
If clusters have followed each other at the destination, it checks the last one.
To find earlier gaps, use "holdfast backup list".`,
		Example: `  holdfast backup verify s3://backups/production --code-file code
  holdfast backup verify /mnt/backups --at "yesterday 14:00" --code-file code`,
		RunE: func(cmd *cobra.Command, args []string) error {
			p := cmdutil.NewProgress(cmd.ErrOrStderr(), "read")
			options, err := o.options(cmd, args[0], p)
			if err != nil {
				return err
			}
			options.Rehearsal = true
			from, err := restore.Find(cmd.Context(), options)
			if err != nil {
				return err
			}
			l, expired, err := rebuild.Verify(cmd.Context(), from, rebuild.RestoreOptions{WithoutLaterCodes: o.stopAtGap}, faultinject.Step(time.Now()))
			p.End()
			if err != nil {
				return err
			}
			if len(l.Skipped) > 0 && (errors.Is(l.Skipped[0], backupfile.ErrCorrupt) || !o.stopAtGap) {
				return cmdutil.WithHint(fmt.Errorf("a full backup cannot be used: %v", l.Skipped[0]), "you can still restore from an earlier full backup. If the file is corrupt, move it out of the destination")
			}
			return printVerified(cmd, l, expired, options, from.ReplacedBy(), output)
		},
	}
	o.flags(cmd)
	cmdutil.AddOutputFlag(cmd, &output)
	return cmd
}

func printVerified(cmd *cobra.Command, l *restore.Loaded, expired rebuild.Expired, o restore.Options, replacedBy uint64, output string) error {
	for _, i := range l.Unreadable {
		if !i.Covered {
			fmt.Fprintf(cmd.ErrOrStderr(), "warning: a restore would lack the revocations and keys %s\n", describeInterval(i))
		}
	}
	w := cmd.OutOrStdout()
	until := l.Known
	switch {
	case o.Revision != 0:
		until = time.Time{} // only a restore can determine the time of a revision
	case !o.Time.IsZero() && o.Time.Before(until):
		until = o.Time
	}
	var supersededBy string
	if replacedBy != 0 {
		supersededBy = admintypes.HexID(replacedBy)
	}
	if output == "json" {
		out := struct {
			Cluster      string              `json:"cluster"`
			History      backuptypes.History `json:"history,omitempty"`
			Full         time.Time           `json:"fullBackup"`
			Revision     int64               `json:"revision,omitempty"` // omitted if only a restore can determine it
			Time         time.Time           `json:"time,omitzero"`
			Files        int                 `json:"files"`
			SupersededBy string              `json:"supersededBy,omitempty"`
			rebuild.Expired
		}{admintypes.HexID(l.Info.Cluster), l.Info.History, l.Info.Time, l.Revision, until.UTC(), l.Files, supersededBy, expired}
		if l.RevisionUnknown {
			out.Revision = 0
		}
		return cmdutil.PrintJSON(w, out)
	}
	verdict := "good"
	if supersededBy != "" && o.Time.IsZero() && o.Revision == 0 {
		verdict = "good, but superseded by cluster " + supersededBy
	}
	fmt.Fprintf(w, "%s: cluster %016x, full backup of %s, revision %d", verdict, l.Info.Cluster, l.Info.Time.Format(time.RFC3339), l.Info.Revision)
	if until.After(l.Info.Time) {
		fmt.Fprintf(w, ", and incremental backups up to %s", until.UTC().Format(time.RFC3339))
	}
	fmt.Fprintln(w)
	w = cmd.ErrOrStderr() // scripts expect one line on standard output
	fmt.Fprintf(w, "read 1 full backup and %s", incrementals(l.Files-1))
	if !l.RevisionUnknown {
		fmt.Fprintf(w, "; they restore revision %d", l.Revision)
	}
	fmt.Fprintln(w)
	for _, line := range expired.Describe() {
		fmt.Fprintln(w, line)
	}
	return nil
}

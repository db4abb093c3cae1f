package backupcmd

import (
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

func newBackupStatus() *cobra.Command {
	var t cmdutil.Target
	var output string
	var check bool
	cmd := &cobra.Command{
		Use: "status", Short: "Show the backup schedule and its progress", Args: cobra.NoArgs,
		Long: `Show the backup schedule and the latest time to which the cluster can be
restored from an unbroken chain of files at the destination. Members cannot
decrypt backups. To check the contents, use "holdfast backup verify".

Use --check for monitoring and scripts. With --check, a member scans the
destination immediately. The command prints only problems, and exits with status
1 if a problem is found. A missing schedule counts as a problem.`,
		Example: `  holdfast backup status

  # For monitoring: exit with 1 if there is a problem.
  holdfast backup status --check`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if check {
				return checkBackups(cmd, &t, output)
			}
			s, err := api.BackupStatus.Call(cmd.Context(), &t, api.None{})
			if err != nil {
				return err
			}
			return printBackups(cmd.OutOrStdout(), &s, output)
		},
	}
	t.AddFlags(cmd)
	t.AddUserFlag(cmd)
	cmdutil.AddOutputFlag(cmd, &output)
	cmd.Flags().BoolVar(&check, "check", false, "check the files at the destination, print only problems, and exit with status 1 if a problem is found")
	return cmd
}

func checkBackups(cmd *cobra.Command, t *cmdutil.Target, output string) error {
	c, err := api.CheckBackups.UpTo(maxListing).Call(cmd.Context(), t, api.None{})
	if errors.Is(err, admintypes.ErrNoRoute) {
		return cmdutil.WithHint(errors.New("the member runs an earlier release, which cannot check its backups"), "upgrade the member, or run: holdfast backup verify FROM")
	}
	if err != nil {
		return err
	}
	w := cmd.OutOrStdout()
	switch {
	case output == "json":
		err = cmdutil.PrintJSON(w, c)
	case len(c.Problems) == 0:
		fmt.Fprintf(w, "ok: writes up to %s are backed up in an unbroken chain of files at %s; %s\n",
			cmdutil.FormatTime(c.Progress.Covered), cmdutil.Printable(c.Schedule.To), cmdutil.DescribeOpened(c.Progress.Opened))
	default:
		for _, problem := range c.Problems {
			fmt.Fprintln(w, "problem:", cmdutil.Printable(problem))
		}
	}
	if err == nil && len(c.Problems) > 0 {
		return cmdutil.ExitCode(1)
	}
	return err
}

func printBackups(out io.Writer, s *backuptypes.Status, output string) error {
	if output == "json" {
		return cmdutil.PrintJSON(out, s)
	}
	w := cmdutil.NewTable(out)
	if s.Recovery.Code == "" {
		w.Printf("recovery code\tnone: holdfast backup recovery create\n")
	} else {
		w.Printf("recovery code\t%s, created %s by %s\n", s.Recovery.Code, s.Recovery.Created.Format(time.RFC3339), s.Recovery.By)
	}
	if s.Suspended != nil {
		w.Printf("schedule\tSUSPENDED by a restore at %s: holdfast status\n", cmdutil.FormatTime(s.Suspended.Since))
		return w.Flush()
	}
	if s.Schedule == nil {
		w.Printf("schedule\tnone: holdfast backup schedule TO\n")
		return w.Flush()
	}
	seconds := func(n int64) string { return cmdutil.FormatDuration(time.Duration(n) * time.Second) }
	w.Printf("schedule\tto %s: full backup every %s, incremental backup every %s, kept for %s\n", s.Schedule.To, seconds(s.Schedule.Every), seconds(s.Schedule.Log), seconds(s.Schedule.Keep))
	w.Printf("destination\t%s\n", cmdutil.AddedBy(s.Schedule.Added.Destination.By))
	for _, r := range s.Schedule.Recipients {
		w.Printf("recipient\t%s (%s)\n", r, cmdutil.AddedBy(s.Schedule.Added.Recipients[r].By))
	}
	if p := s.Progress; p != nil {
		w.Printf("latest full backup\t%s\ncovered until\t%s\n", cmdutil.FormatTime(p.State), cmdutil.FormatTime(p.Covered))
		if !p.Checked.IsZero() {
			w.Printf("files last checked\t%s\n", cmdutil.FormatTime(p.Checked))
		}
		if p.HasChain() {
			w.Printf("\t%s\n", cmdutil.DescribeOpened(p.Opened))
		}
		if !p.Broken.IsZero() {
			w.Printf("BROKEN at %s\tfiles are missing or unusable; the leader is taking a new full backup\n", cmdutil.FormatTime(p.Broken))
		}
		if !p.Missing.IsZero() {
			w.Printf("MISSING\tthe full backup of %s has disappeared from the destination\n", cmdutil.FormatTime(p.Missing))
		}
		if p.Gap != nil {
			w.Printf("gap\tfrom %s until %s: holdfast backup list\n", cmdutil.FormatTime(p.Gap.From), cmdutil.FormatTime(p.Gap.Until))
		}
		if !p.Archived.IsZero() {
			w.Printf("archived\tfiles until %s must be restored from their storage class first: holdfast backup list\n", cmdutil.FormatTime(p.Archived))
		}
		for _, r := range p.Rivals {
			w.Printf("COMPETING\t%s: holdfast status\n", cmdutil.Printable(r.String()))
		}
		if p.Failed != "" {
			w.Printf("FAILING since %s\t%s\n", p.Since.Format(time.RFC3339), p.Failed)
		}
	}
	return w.Flush()
}

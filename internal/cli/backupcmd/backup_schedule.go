package backupcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/backup/blobstore"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

type scheduleFlags struct {
	every, log, keep  time.Duration
	recipients        []string
	memberCredentials bool
	output            string
}

func newBackupSchedule() *cobra.Command {
	var t cmdutil.Target
	var o scheduleFlags
	cmd := &cobra.Command{
		Use: "schedule [TO]", Short: "Make the cluster back itself up regularly, with all changes in between", Args: cobra.MaximumNArgs(1),
		Long: `Make the cluster take full and incremental backups automatically, for
point-in-time recovery with "holdfast restore TO --at TIME". TO is a directory
that all members share, or s3://BUCKET/PREFIX. "none" ends the schedule and
keeps the backups.

If there is a schedule, the command changes only the settings that you give,
and prints the difference. The defaults apply to a new schedule.

With an S3 URL as TO, the credentials, endpoint, region and CA bundle of this
command's environment or AWS profile are stored with the schedule, encrypted.
If there are no credentials, the stored ones remain. They are never sent to
another endpoint.

Members of "holdfast etcd" and "holdfast consul agent" write files only for a
known caller: use a client certificate, --user, or a unix socket (--endpoints
unix:///PATH).`,
		Example: `  holdfast backup schedule s3://backups/production --keep 90d
  holdfast backup schedule /mnt/backups --every 6h
  holdfast backup schedule --keep 30d
  holdfast backup schedule --recipient none
  holdfast backup schedule none`,
		RunE: func(cmd *cobra.Command, args []string) error {
			err := o.run(cmd, &t, args)
			if err != nil && cmd.Context().Err() != nil {
				return cmdutil.WithHint(errors.New("interrupted: the schedule may have been changed"), "see which schedule is in force: holdfast backup status")
			}
			return err
		},
	}
	t.AddFlags(cmd)
	t.AddUserFlag(cmd)
	f := cmd.Flags()
	cmdutil.DurationVar(f, &o.every, "every", backup.DefaultEvery, "time between full backups")
	cmdutil.DurationVar(f, &o.log, "log-every", backup.DefaultLog, "time between incremental backups: about as much is lost if all members are lost")
	cmdutil.DurationVar(f, &o.keep, "keep", backup.DefaultKeep, "retention period, within which every moment can be restored")
	f.StringArrayVar(&o.recipients, "recipient", nil, "also encrypt for this age public key (repeatable); replaces the stored list, and none clears it")
	f.BoolVar(&o.memberCredentials, "member-credentials", false, "use the S3 credentials in the environment of each member")
	cmdutil.AddOutputFlag(cmd, &o.output)
	return cmd
}

func (o *scheduleFlags) run(cmd *cobra.Command, t *cmdutil.Target, args []string) error {
	anySetting := o.memberCredentials || slices.ContainsFunc([]string{"every", "log-every", "keep", "recipient"}, cmd.Flags().Changed)
	switch end := len(args) == 1 && args[0] == "none"; {
	case end && anySetting:
		return cmdutil.UsageError(errors.New("none ends the schedule and takes no settings"))
	case end:
		return o.end(cmd, t)
	case len(args) == 0 && !anySetting:
		return cmdutil.UsageError(errors.New("name a destination or a setting to change. To see the schedule: holdfast backup status"))
	}
	change, err := o.change(cmd, args)
	if err != nil {
		return err
	}
	members, err := t.Client()
	if err != nil {
		return err
	}
	if len(args) == 1 {
		if refusal := checkScheduleMove(cmd, args[0]); refusal != nil {
			var before backup.Status
			if err := members.Call(cmd.Context(), "backup/schedule", nil, &before); err != nil {
				return err
			}
			if before.Schedule != nil && before.Schedule.To != change.To {
				return refusal
			}
		}
	}
	var r backup.ScheduleResult
	err = members.Call(cmd.Context(), "backup/schedule/change", change, &r)
	if errors.Is(err, admintypes.ErrNoRoute) {
		r, err = changeOnEarlierRelease(cmd.Context(), members, change)
	}
	if err != nil {
		return err
	}
	if change.Credentials.Temporary() {
		fmt.Fprintln(cmd.ErrOrStderr(), "CAUTION: these credentials are temporary (AWS_SESSION_TOKEN). Backups fail when they expire: use permanent ones, or --member-credentials")
	}
	return o.print(cmd, &r)
}

// change returns what the command line gives.
func (o *scheduleFlags) change(cmd *cobra.Command, args []string) (c backup.ScheduleChange, err error) {
	given := func(flag string, d time.Duration) *int64 {
		if !cmd.Flags().Changed(flag) {
			return nil
		}
		return new(int64(d / time.Second))
	}
	c = backup.ScheduleChange{Every: given("every", o.every), Log: given("log-every", o.log), Keep: given("keep", o.keep), MemberCredentials: o.memberCredentials}
	if cmd.Flags().Changed("recipient") {
		if c.Recipients, err = cmdutil.ListFromFlag("recipient", o.recipients); err != nil {
			return c, err
		}
	}
	if len(args) == 0 { // the credentials of an admin who changes --keep are not meant for the schedule
		return c, nil
	}
	c.To = args[0]
	if err := checkScheduleDestination(cmd, c.To); err != nil {
		return c, err
	}
	if !blobstore.IsURL(c.To) {
		c.To, err = filepath.Abs(c.To)
	} else if !o.memberCredentials {
		c.Credentials, err = blobstore.Credentials(os.Getenv)
	}
	return c, err
}

// changeOnEarlierRelease applies a change through a member that can only replace the whole schedule.
func changeOnEarlierRelease(ctx context.Context, members *adminclient.Client, c backup.ScheduleChange) (r backup.ScheduleResult, err error) {
	var before backup.Status
	if err := members.Call(ctx, "backup/schedule", nil, &before); err != nil {
		return r, err
	}
	r.Previous = before.Schedule
	want, err := c.Apply(before.Schedule)
	if err != nil {
		return r, err
	}
	keepsNoSecrets := before.Recovery.Code != "" && before.Recovery.RootKey == ""
	mayHaveKeys := before.Schedule != nil && blobstore.IsURL(before.Schedule.To) && !keepsNoSecrets
	if mayHaveKeys && blobstore.IsURL(want.To) && !c.Credentials.HasKeys() && !c.MemberCredentials {
		return r, cmdutil.WithHint(
			errors.New("the member runs an earlier release, which would delete the stored S3 credentials. Nothing was changed"),
			"repeat the command with the destination, and with the credentials in the environment or --member-credentials. Or upgrade the members first",
		)
	}
	r.NewKeys = c.Credentials.HasKeys() // what was stored before is unknown
	request := backup.ScheduleRequest{To: want.To, Every: want.Every, Log: want.Log, Keep: want.Keep, Recipients: want.Recipients, Credentials: c.Credentials}
	err = members.Call(ctx, "backup/schedule", request, &r.Status)
	return r, err
}

// end ends the schedule, and prints how to get it back.
func (o *scheduleFlags) end(cmd *cobra.Command, t *cmdutil.Target) error {
	members, err := t.Client()
	if err != nil {
		return err
	}
	var before backup.Status
	if err := members.Call(cmd.Context(), "backup/schedule", nil, &before); err != nil {
		return err
	}
	r := backup.ScheduleResult{Previous: before.Schedule}
	if err := members.Call(cmd.Context(), "backup/schedule", backup.ScheduleRequest{}, &r.Status); err != nil {
		return err
	}
	return o.print(cmd, &r)
}

func (o *scheduleFlags) print(cmd *cobra.Command, r *backup.ScheduleResult) error {
	w := cmd.OutOrStdout()
	changes := cmdutil.SettingChanges(scheduleSettings(r.Previous, r.PreviousS3), scheduleSettings(r.Schedule, r.S3))
	if r.NewKeys && r.PreviousS3.Key == r.S3.Key {
		changes = append(changes, "credentials replaced")
	}
	if o.output == "json" {
		return cmdutil.PrintJSON(w, struct {
			*backup.ScheduleResult
			Changes []string `json:"changes"`
		}{r, append([]string{}, changes...)})
	}
	switch {
	case r.Previous == nil:
	case r.Schedule == nil:
		fmt.Fprintf(w, "ended the backup schedule; its backups remain. To resume it:\n  %s\n", r.Previous.Command())
	default:
		cmdutil.PrintChanges(w, "the backup schedule", changes)
		if r.Schedule.To != r.Previous.To {
			fmt.Fprintf(w, "the backups in %s remain\n", cmdutil.ShellQuote(r.Previous.To))
		} else if r.Schedule.Keep < r.Previous.Keep {
			fmt.Fprintf(w, "retention now deletes backups that are older than %s\n", secondsText(r.Schedule.Keep))
		}
	}
	if err := printBackups(w, &r.Status, "text"); err != nil {
		return err
	}
	if r.Destination != nil {
		printProbe(w, r.Destination)
	}
	return nil
}

func secondsText(n int64) string { return cmdutil.FormatDuration(time.Duration(n) * time.Second) }

func scheduleSettings(v *backup.ScheduleView, s3 blobstore.Summary) []cmdutil.Setting {
	if v == nil {
		return nil
	}
	word := func(text string) string {
		if text == "" {
			return ""
		}
		return cmdutil.ShellQuote(text)
	}
	return []cmdutil.Setting{
		{Name: "destination", Value: word(v.To)}, {Name: "every", Value: secondsText(v.Every)}, {Name: "log-every", Value: secondsText(v.Log)}, {Name: "keep", Value: secondsText(v.Keep)},
		{Name: "recipients", Value: strings.Join(slices.Sorted(slices.Values(v.Recipients)), ",")},
		{Name: "stored access key", Value: word(s3.Key)}, {Name: "endpoint", Value: word(s3.Endpoint)}, {Name: "region", Value: word(s3.Region)}, {Name: "CA bundle", Value: s3.CA},
	}
}

// printProbe prints what the member observed when it tried the destination with a file.
func printProbe(w io.Writer, r *blobstore.Report) {
	line := func(what, text string) { fmt.Fprintf(w, "  %-20s%s\n", what, text) }
	either := func(is bool, yes, no string) string {
		if is {
			return yes
		}
		return no
	}
	const unknown = "unknown: the attempt failed for another reason"
	fmt.Fprintln(w, "tested the destination with a file:")
	line("write, read, list", "allowed")
	line("delete", either(r.Delete == blobstore.Allowed, "allowed", "refused: while that lasts, --keep deletes nothing and the test file remains"))
	b := r.S3
	if b == nil {
		return
	}
	line("If-None-Match", either(b.ConditionalWrites, "honoured", "not observed: Holdfast checks that a name is free before it writes"))
	line("overwrite", cmp.Or(map[blobstore.Outcome]string{
		blobstore.Allowed: either(b.Versioning, "allowed, and the previous version remains", "allowed: an attacker with these credentials can destroy backups"),
		blobstore.Refused: "refused",
	}[b.Overwrite], unknown))
	line("versioning", either(b.Versioning, "on: a lifecycle rule has to expire noncurrent versions", "not observed"))
	line("Object Lock", either(b.ObjectLock != "", b.ObjectLock+" until "+b.LockedUntil.UTC().Format(time.RFC3339), "not observed (seeing it needs s3:GetBucketObjectLockConfiguration)"))
	line("abort uploads", cmp.Or(map[blobstore.Outcome]string{
		blobstore.Allowed: "allowed",
		blobstore.Refused: "refused: a lifecycle rule has to abort incomplete multipart uploads",
	}[b.AbortUploads], unknown))
}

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

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/backup/blobstore"
	"holdfast.dev/holdfast/internal/base/shell"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

type scheduleFlags struct {
	every, log, keep  time.Duration
	recipients        []string
	memberCredentials bool
	supersede         bool
	output            string

	temporaryKey bool // the environment has an S3 key that the schedule cannot store
}

func newBackupSchedule() *cobra.Command {
	var t cmdutil.Target
	var o scheduleFlags
	cmd := &cobra.Command{
		Use: "schedule [TO]", Short: "Schedule continuous backups for point-in-time recovery", Args: cobra.MaximumNArgs(1),
		Long: `Schedule automatic full and incremental backups for point-in-time recovery with
"holdfast restore TO --at TIME". The destination (TO) is a directory that is
shared by all members, or s3://BUCKET/PREFIX. Specify "none" to remove the
schedule and keep the backups.

If a schedule exists, the command changes only the settings that you specify,
and prints the changes. The defaults apply only to a new schedule.

For an S3 destination, the command reads the credentials, endpoint, region and
CA bundle from its environment or AWS profile. These settings are encrypted and
stored with the schedule. Temporary credentials are never stored. If the command
finds no permanent key, the members keep the stored key, or use their own
credentials. Stored credentials are never sent to a different endpoint.

Members of "holdfast etcd" and "holdfast consul agent" require an authenticated
client to schedule backups. Use a client certificate, --user, or a Unix socket
(--endpoints unix:///PATH).`,
		Example: `  holdfast backup schedule s3://backups/production --keep 90d
  holdfast backup schedule /mnt/backups --every 6h
  holdfast backup schedule --keep 30d
  holdfast backup schedule --recipient none
  holdfast backup schedule none`,
		RunE: func(cmd *cobra.Command, args []string) error {
			err := o.run(cmd, &t, args)
			if err != nil && cmd.Context().Err() != nil {
				return cmdutil.WithHint(errors.New("interrupted: the schedule may have been changed"), "check the current schedule: holdfast backup status")
			}
			return err
		},
	}
	t.AddFlags(cmd)
	t.AddUserFlag(cmd)
	f := cmd.Flags()
	cmdutil.DurationVar(f, &o.every, "every", backup.DefaultEvery, "interval between full backups")
	cmdutil.DurationVar(f, &o.log, "log-every", backup.DefaultLog, "interval between incremental backups, which approximates the recovery point objective (RPO)")
	cmdutil.DurationVar(f, &o.keep, "keep", backup.DefaultKeep, "retention period for point-in-time recovery")
	f.StringArrayVar(&o.recipients, "recipient", nil, "additional age public key to encrypt backups for (repeatable); replaces the stored recipients, and \"none\" clears the list")
	f.BoolVar(&o.memberCredentials, "member-credentials", false, "use the S3 credentials in the environment of each member")
	f.BoolVar(&o.supersede, "supersede", false, "declare this cluster production despite competing backups or lost writes")
	cmdutil.AddOutputFlag(cmd, &o.output)
	return cmd
}

func (o *scheduleFlags) run(cmd *cobra.Command, t *cmdutil.Target, args []string) error {
	anySetting := o.memberCredentials || o.supersede || slices.ContainsFunc([]string{"every", "log-every", "keep", "recipient"}, cmd.Flags().Changed)
	switch end := len(args) == 1 && args[0] == "none"; {
	case end && anySetting:
		return cmdutil.UsageError(errors.New("\"none\" removes the schedule and cannot be combined with other settings"))
	case end:
		return o.end(cmd, t)
	case len(args) == 0 && !anySetting:
		return cmdutil.UsageError(errors.New("specify a destination or a setting to change. To see the schedule: holdfast backup status"))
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
			before, err := api.BackupStatus.Call(cmd.Context(), members, api.None{})
			if err != nil {
				return err
			}
			if before.Schedule != nil && before.Schedule.To != change.To {
				return refusal
			}
		}
	}
	r, err := api.ChangeSchedule.Call(cmd.Context(), members, change)
	if errors.Is(err, admintypes.ErrNoRoute) && !o.supersede {
		r, err = changeOnEarlierRelease(cmd.Context(), members, change)
	}
	if o.temporaryKey {
		fmt.Fprintln(cmd.ErrOrStderr(), "the S3 credentials in this environment are temporary, so they are not stored; the members need a permanent key or their own credentials")
	}
	if err != nil {
		return err
	}
	return o.print(cmd, &r)
}

// change returns the schedule change that the command line specifies.
func (o *scheduleFlags) change(cmd *cobra.Command, args []string) (c backuptypes.ScheduleChange, err error) {
	given := func(flag string, d time.Duration) *int64 {
		if !cmd.Flags().Changed(flag) {
			return nil
		}
		return new(int64(d / time.Second))
	}
	c = backuptypes.ScheduleChange{Every: given("every", o.every), Log: given("log-every", o.log), Keep: given("keep", o.keep), MemberCredentials: o.memberCredentials, Supersede: o.supersede}
	if cmd.Flags().Changed("recipient") {
		if c.Recipients, err = cmdutil.ListFromFlag("recipient", o.recipients); err != nil {
			return c, err
		}
	}
	if len(args) == 0 { // changing only a setting such as --keep must not store the admin's credentials
		return c, nil
	}
	c.To = args[0]
	if err := checkScheduleDestination(cmd, c.To); err != nil {
		return c, err
	}
	if !blobstore.IsURL(c.To) {
		c.To, err = filepath.Abs(c.To)
	} else if !o.memberCredentials {
		c.Credentials, o.temporaryKey, err = blobstore.Credentials(os.Getenv)
	}
	return c, err
}

// changeOnEarlierRelease applies a change through a member that runs an earlier release and can
// only replace the whole schedule.
func changeOnEarlierRelease(ctx context.Context, members *adminclient.Client, c backuptypes.ScheduleChange) (r backuptypes.ScheduleResult, err error) {
	before, err := api.BackupStatus.Call(ctx, members, api.None{})
	if err != nil {
		return r, err
	}
	r.Previous = before.Schedule
	want, err := backup.ApplyChange(c, before.Schedule)
	if err != nil {
		return r, err
	}
	keepsNoSecrets := before.Recovery.Code != "" && before.Recovery.RootKey == ""
	mayHaveKeys := before.Schedule != nil && blobstore.IsURL(before.Schedule.To) && !keepsNoSecrets
	if mayHaveKeys && blobstore.IsURL(want.To) && !blobstore.Settings(c.Credentials).HasKeys() && !c.MemberCredentials {
		return r, cmdutil.WithHint(
			errors.New("the member runs an earlier release, which would delete the stored S3 credentials; nothing was changed"),
			"repeat the command with the destination and either credentials in the environment or --member-credentials, or upgrade the members first",
		)
	}
	r.NewKeys = blobstore.Settings(c.Credentials).HasKeys() // the previously stored credentials are unknown
	request := backuptypes.ScheduleRequest{To: want.To, Every: want.Every, Log: want.Log, Keep: want.Keep, Recipients: want.Recipients, Credentials: c.Credentials}
	r.Status, err = api.SetSchedule.Call(ctx, members, request)
	return r, err
}

// end removes the schedule and prints the command that recreates it.
func (o *scheduleFlags) end(cmd *cobra.Command, t *cmdutil.Target) error {
	members, err := t.Client()
	if err != nil {
		return err
	}
	before, err := api.BackupStatus.Call(cmd.Context(), members, api.None{})
	if err != nil {
		return err
	}
	r := backuptypes.ScheduleResult{Previous: before.Schedule}
	if before.Suspended != nil {
		r.Previous = &before.Suspended.Schedule
	}
	if r.Status, err = api.SetSchedule.Call(cmd.Context(), members, backuptypes.ScheduleRequest{}); err != nil {
		return err
	}
	return o.print(cmd, &r)
}

func (o *scheduleFlags) print(cmd *cobra.Command, r *backuptypes.ScheduleResult) error {
	w := cmd.OutOrStdout()
	changes := cmdutil.SettingChanges(scheduleSettings(r.Previous, r.PreviousS3), scheduleSettings(r.Schedule, r.S3))
	if r.NewKeys && r.PreviousS3.Key == r.S3.Key {
		changes = append(changes, "credentials replaced")
	}
	if r.Superseding {
		changes = append(changes, "a new history supersedes the competing histories once its full backup is complete")
	}
	if len(r.Accepted) > 0 {
		changes = append(changes, "accepted the loss of the writes in "+backuptypes.Describe(r.Accepted))
	}
	if o.output == "json" {
		return cmdutil.PrintJSON(w, struct {
			*backuptypes.ScheduleResult
			Changes []string `json:"changes"`
		}{r, append([]string{}, changes...)})
	}
	switch {
	case r.Previous == nil && len(r.Accepted) > 0:
		fmt.Fprintln(w, changes[len(changes)-1])
	case r.Previous == nil && r.Schedule == nil && o.supersede:
		fmt.Fprintln(w, "no lost writes are reported; nothing was changed")
	case r.Previous == nil:
	case r.Schedule == nil:
		fmt.Fprintf(w, "removed the backup schedule; its backups remain. To resume it:\n  %s\n", r.Previous.Command())
	default:
		cmdutil.PrintChanges(w, "the backup schedule", changes)
		if r.Schedule.To != r.Previous.To {
			fmt.Fprintf(w, "the backups in %s remain\n", shell.Quote(r.Previous.To))
		} else if r.Schedule.Keep < r.Previous.Keep {
			fmt.Fprintf(w, "retention now deletes backups that are older than %s\n", secondsText(r.Schedule.Keep))
		}
	}
	status := r.Status
	// A change resets the progress until the leader has read the destination again.
	if p := status.Progress; r.Previous != nil && p != nil && p.Failed == "" && (p.State.IsZero() || p.Covered.IsZero()) {
		status.Progress = nil
	}
	if err := printBackups(w, &status, "text"); err != nil {
		return err
	}
	if r.Destination != nil {
		printProbe(w, r.Destination)
	}
	return nil
}

func secondsText(n int64) string { return cmdutil.FormatDuration(time.Duration(n) * time.Second) }

func scheduleSettings(v *backuptypes.ScheduleView, s3 backuptypes.S3Summary) []cmdutil.Setting {
	if v == nil {
		return nil
	}
	word := func(text string) string {
		if text == "" {
			return ""
		}
		return shell.Quote(text)
	}
	return []cmdutil.Setting{
		{Name: "destination", Value: word(v.To)}, {Name: "every", Value: secondsText(v.Every)}, {Name: "log-every", Value: secondsText(v.Log)}, {Name: "keep", Value: secondsText(v.Keep)},
		{Name: "recipients", Value: strings.Join(slices.Sorted(slices.Values(v.Recipients)), ",")},
		{Name: "stored access key", Value: word(s3.Key)}, {Name: "endpoint", Value: word(s3.Endpoint)}, {Name: "region", Value: word(s3.Region)}, {Name: "CA bundle", Value: s3.CA},
	}
}

// printProbe prints the results of the member's test of the destination.
func printProbe(w io.Writer, r *backuptypes.DestinationReport) {
	line := func(what, text string) { fmt.Fprintf(w, "  %-20s%s\n", what, text) }
	either := func(is bool, yes, no string) string {
		if is {
			return yes
		}
		return no
	}
	const unknown = "unknown: the attempt took too long, or failed for another reason"
	fmt.Fprintln(w, "tested the destination with a file:")
	line("write, read, list", "allowed")
	line("delete", cmp.Or(map[backuptypes.Outcome]string{
		backuptypes.Allowed: "allowed",
		backuptypes.Refused: "refused: --keep cannot delete old backups until this is allowed, and the test file remains",
	}[r.Delete], unknown))
	if len(r.Unchecked) > 0 {
		line("shared", "unknown for "+cmdutil.Printable(strings.Join(r.Unchecked, ", "))+": `holdfast status` checks each member once it runs this release")
	}
	b := r.S3
	if b == nil {
		return
	}
	line("If-None-Match", either(b.ConditionalWrites, "honoured", "not observed: Holdfast checks that a name is free before it writes"))
	line("overwrite", cmp.Or(map[backuptypes.Outcome]string{
		backuptypes.Allowed: either(b.Versioning, "allowed, and the previous version remains", "allowed: an attacker with these credentials can destroy backups"),
		backuptypes.Refused: "refused",
	}[b.Overwrite], unknown))
	line("versioning", either(b.Versioning, "on: use a lifecycle rule to expire noncurrent versions", "not observed"))
	line("Object Lock", either(b.ObjectLock != "", b.ObjectLock+" until "+b.LockedUntil.UTC().Format(time.RFC3339), "not observed (detecting it requires s3:GetBucketObjectLockConfiguration)"))
	line("abort uploads", cmp.Or(map[backuptypes.Outcome]string{
		backuptypes.Allowed: "allowed",
		backuptypes.Refused: "refused: use a lifecycle rule to abort incomplete multipart uploads",
	}[b.AbortUploads], unknown))
}

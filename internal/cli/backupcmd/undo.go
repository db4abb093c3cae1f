package backupcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/backup/backupplan"
	"holdfast.dev/holdfast/internal/backup/undo"
	"holdfast.dev/holdfast/internal/base/limits"
	"holdfast.dev/holdfast/internal/base/shell"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

const undoHelp = `Bring back the etcd keys or Consul KV entries with a prefix, as they were at an
earlier time or revision. The cluster keeps running, and watchers see ordinary
events. You need permission to read and write the prefix.

The command shows how many keys have been deleted, changed and created since,
and writes only after a confirmation or with --yes. By default, it only brings
back deleted keys. It skips keys that had or have a lease or a session, and
keys that are written while it runs.

Prefixes and keys are written in the given order, so name owners before their
dependents. The prefix "shop" selects "shop" and "shop/...", and the command
fails if it would also have to write "shop2".

The keys come from the cluster's history. If the history cannot tell their state
at that time, they come from the scheduled backups. That requires the backup
recovery code, and room for an encrypted copy of the store in $TMPDIR.`

// maxUndoPage is the size limit of a page, which has at least one value in base64.
const maxUndoPage = 2 * limits.MaxRequest

// undoCommand holds the flags of `holdfast undo`, and what the command has found.
type undoCommand struct {
	KeyFlags
	selection
	job                  undo.Job
	at, keyspace, from   string
	yes, dryRun, allKeys bool
	connection           cmdutil.Target

	cmd     *cobra.Command
	members api.Caller
	target  backupplan.Target
	point   admintypes.UndoPoint
	plan    undo.Plan
	report  undoReport
	release func() // ends the hold on the history; nil if there is none
}

// undoReport is the result of `holdfast undo`.
type undoReport struct {
	Keyspace  string                 `json:"keyspace"`
	Source    string                 `json:"source"` // history or backups
	Revision  int64                  `json:"revision"`
	Time      time.Time              `json:"time,omitzero"` // omitted if --at is a revision
	Found     undo.Differences       `json:"found"`
	Planned   int64                  `json:"planned"`            // keys that the flags select for writing
	Unmatched []string               `json:"unmatched"`          // the prefixes and exact keys without a key, then or now
	Written   *admintypes.UndoResult `json:"written,omitempty"`  // omitted if nothing was attempted
	Finish    string                 `json:"finish,omitempty"`   // the command that does the remaining work
	HeldUntil time.Time              `json:"heldUntil,omitzero"` // until when the history is kept for that command
}

// NewUndo returns the command `holdfast undo`.
func NewUndo() *cobra.Command {
	var u undoCommand
	cmd := &cobra.Command{
		Use: "undo", Short: "Bring back the keys of a prefix from an earlier time", Args: cobra.NoArgs, Long: undoHelp,
		Example: `  holdfast undo --prefix /shop/ --at "10m ago"

  # Show what an undo of one key would do:
  holdfast undo --exact-key /shop/settings --at "10m ago" --dry-run

  # Also revert changed keys, and delete the keys that were created since:
  holdfast undo --prefix /shop/ --at 4711 --revert-changed --delete-created

  holdfast undo --keyspace consul-kv --prefix shop/ --at "yesterday 14:00" \
      --code-file code`,
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			u.cmd = cmd
			if err := u.checkFlags(); err != nil {
				return err
			}
			if u.members, err = u.connection.Client(); err != nil {
				return err
			}
			if err = u.run(cmd.Context()); err != nil && cmd.Context().Err() != nil && u.report.Written == nil {
				return errors.New("interrupted: nothing was changed")
			}
			return err
		},
	}
	f := cmd.Flags()
	f.Var(selectorFlag{list: &u.job.Selectors}, "prefix", "select the keys with this `prefix` (repeatable)")
	f.Var(selectorFlag{list: &u.job.Selectors, exact: true}, "exact-key", "select only this `key` (repeatable)")
	f.BoolVar(&u.allKeys, "all-keys", false, "select all keys of the keyspace, after those of --prefix and --exact-key")
	f.BoolVar(&u.job.PartialNames, "partial-names", false, `let a prefix such as "shop" also select "shop2"`)
	f.BoolVar(&u.dryRun, "dry-run", false, "show the preview and write nothing")
	f.StringVar(&u.at, "at", "", `point in time to return to: a revision, or a time such as "10m ago", "2026-12-22 14:00" (local) or 2026-12-22T14:00:00Z (required)`)
	cmdutil.AddKeyspaceFlag(cmd, &u.keyspace)
	f.BoolVar(&u.job.RevertChanged, "revert-changed", false, "also give changed keys their earlier values")
	f.BoolVar(&u.job.DeleteCreated, "delete-created", false, "also delete the keys that were created since")
	f.Int64Var(&u.job.Since, "keep-after", 0, "skip the keys that were written after this `revision` (default: the revision at the start of the command)")
	f.BoolVar(&u.yes, "yes", false, "write without asking; required without a terminal")
	f.StringVar(&u.from, "from", "", "directory or s3://BUCKET/PREFIX of the backups, if they are needed (default: the destination of the schedule)")
	f.StringVar(&u.history, "history", "", "ID of a backup history from \"holdfast backup list\", also from before a restore or failover (default: the history that contains the point in time)")
	u.KeyFlags.AddFlags(cmd)
	cmdutil.AddResultFlag(cmd)
	u.connection.AddFlags(cmd)
	u.connection.AddUserFlag(cmd)
	f.Lookup("user").Usage = strings.Replace(f.Lookup("user").Usage, " with the root role", "", 1)
	return cmd
}

func (u *undoCommand) checkFlags() (err error) {
	if err := u.checkSelectors(); err != nil {
		return cmdutil.UsageError(err)
	}
	switch {
	case u.at == "":
		return cmdutil.UsageError(errors.New(`--at is missing: specify a time before the damage, such as "10m ago", or a revision`))
	case u.job.Since < 0:
		return cmdutil.UsageError(errors.New("--keep-after must be a revision"))
	}
	if u.target, err = backupplan.ParsePointInTime(u.at, cmdutil.Now()); err != nil {
		return cmdutil.UsageError(fmt.Errorf("--at %q: %w", u.at, err))
	}
	_, u.target.History, err = u.parse()
	return err
}

func (u *undoCommand) run(ctx context.Context) error {
	defer u.endHold()
	if err := u.locate(ctx, u.target); err != nil {
		return err
	}
	first := u.point
	if !u.cmd.Flags().Changed("keep-after") || u.job.Since > first.Current {
		u.job.Since = first.Current
	}
	switch found, err := u.previewHistory(ctx); {
	case err != nil:
		return err
	case found:
		return u.finish(ctx)
	}
	u.endHold() // Reading the backups can take long.
	return u.withBackups(ctx, func() error {
		// The previous revision may have been compacted by now. Any target yields the current one.
		if err := u.locate(ctx, backupplan.Target{}); err != nil {
			return err
		}
		if u.point.Cluster != first.Cluster || u.point.Current < first.Current {
			return cmdutil.WithHint(errors.New("the cluster was replaced while the backups were read"), "run the command again")
		}
		if err := u.preview(ctx, u.point.Current); err != nil {
			return err
		}
		return u.finish(ctx)
	})
}

// locate finds the target in the history, and the revision that counts as the present.
func (u *undoCommand) locate(ctx context.Context, at backupplan.Target) (err error) {
	send := func(ctx context.Context, t admintypes.UndoTarget) (admintypes.UndoPoint, error) {
		return api.LocateUndo.Call(ctx, u.members, t)
	}
	u.job.Keyspace = u.keyspace
	u.point, err = u.job.Locate(ctx, send, at.Time, at.Revision)
	if errors.Is(err, admintypes.ErrNoRoute) {
		return cmdutil.WithHint(errors.New("the member runs an earlier release, which cannot undo"), "upgrade it, or select an upgraded member with --endpoints")
	}
	u.job.Keyspace = u.point.Keyspace
	u.report.Keyspace = u.point.Keyspace
	return err
}

// keysAt returns the cluster's keys at a revision.
func (u *undoCommand) keysAt(revision int64) undo.Source {
	return func(ctx context.Context, scope admintypes.UndoScope, after []byte) (admintypes.UndoPage, error) {
		return api.ReadUndo.UpTo(maxUndoPage).Call(ctx, u.members, admintypes.UndoRead{UndoScope: scope, After: after, Revision: revision})
	}
}

// previewHistory reports whether the history has the target, and previews the undo if it has.
func (u *undoCommand) previewHistory(ctx context.Context) (found bool, err error) {
	if u.point.Revision == 0 || u.target.History != nil {
		return false, nil
	}
	u.report.Source, u.report.Revision, u.report.Time = "history", u.point.Revision, u.point.Time
	u.job.Then = u.keysAt(u.point.Revision)
	switch err = u.preview(ctx, u.point.Revision); {
	case errors.Is(err, mvcc.ErrCompacted):
		return false, nil
	case errors.Is(err, admintypes.ErrUndoEncrypted): // the backups have the encryption keys of that time
		fmt.Fprintln(u.cmd.ErrOrStderr(), "warning:", cmdutil.Printable(backupplan.Reason(err)))
		return false, nil
	}
	return true, err
}

func (u *undoCommand) sendHold(ctx context.Context, h admintypes.UndoHold) (admintypes.UndoHeld, error) {
	return api.HoldUndo.Call(ctx, u.members, h)
}

// holdRemainder keeps the history for the command that finishes an undo which a quota has stopped.
func (u *undoCommand) holdRemainder(ctx context.Context) {
	until := cmdutil.Now().Add(admintypes.StoppedUndoTTL)
	if u.report.Source == "history" && u.job.HoldStopped(ctx, u.sendHold) {
		u.report.HeldUntil = until.UTC().Truncate(time.Second)
	}
}

func lacksSpace(err error) bool { return strings.Contains(err.Error(), state.ErrNoSpace.Reason) }

func (u *undoCommand) endHold() {
	if u.release != nil {
		u.release()
		u.release = nil
	}
}

// preview compares job.Then with the present. It holds the oldest revision that the undo reads.
func (u *undoCommand) preview(ctx context.Context, oldest int64) (err error) {
	u.release, err = undo.Hold(ctx, u.sendHold, u.job.Scope(u.job.Selectors[0]), oldest)
	if err != nil {
		return err
	}

	u.job.Oldest = oldest
	u.job.Now = u.keysAt(u.point.Current)
	defer u.showProgress("compared").End()
	if u.plan, err = u.job.Preview(ctx); err != nil {
		return explainSibling(err)
	}

	u.report.Found = u.plan.Found
	u.report.Planned = u.plan.Writes
	u.report.Unmatched = []string{}
	for _, s := range u.plan.Unmatched {
		u.report.Unmatched = append(u.report.Unmatched, s.Key)
	}
	return nil
}

func (u *undoCommand) showProgress(verb string) *cmdutil.Progress {
	p := cmdutil.NewProgress(u.cmd.ErrOrStderr(), verb)
	p.Unit, u.job.Progress = "keys", p.Add
	return p
}

// finish prints the preview, and writes the keys if the user agrees.
func (u *undoCommand) finish(ctx context.Context) error {
	w, r := cmdutil.Notes(u.cmd), &u.report
	u.printPreview(w)
	u.printUnmatched(w)
	switch {
	case r.Found == (undo.Differences{}):
		return errors.Join(u.nothingMatches(), cmdutil.PrintIfJSON(u.cmd, r))
	case r.Planned == 0:
		fmt.Fprintln(w, "There is nothing to write.")
		if !u.dryRun {
			u.job.ReleaseStopped(ctx, u.sendHold)
		}
		return cmdutil.PrintIfJSON(u.cmd, r)
	}

	begun := false // A request without changes only checks the space.
	u.job.Write = func(ctx context.Context, request admintypes.UndoWrite) (admintypes.UndoResult, error) {
		begun = begun || len(request.Changes) > 0
		return api.WriteUndo.Call(ctx, u.members, request)
	}
	if err := u.job.CheckSpace(ctx); err != nil {
		fmt.Fprintln(w, "Nothing was changed.")
		return errors.Join(u.printRemainder(w, err), cmdutil.PrintIfJSON(u.cmd, r))
	}
	if u.dryRun {
		r.Finish = u.finishCommand()
		fmt.Fprintf(w, "This dry run has changed nothing. To write, run:\n  %s\n", r.Finish)
		return cmdutil.PrintIfJSON(u.cmd, r)
	}
	if err := u.confirm(w); err != nil {
		return err
	}

	p := u.showProgress("processed")
	done, err := u.job.Apply(ctx)
	p.End()
	r.Written = &done

	switch {
	case err == nil && done.TooLarge == 0:
		u.job.ReleaseStopped(ctx, u.sendHold)
	case err != nil && begun && lacksSpace(err):
		u.holdRemainder(ctx)
	}
	return errors.Join(u.printWritten(w, err), cmdutil.PrintIfJSON(u.cmd, r))
}

// confirm returns nil if the user agrees to the preview. A script gets the preview as its result, with
// the command that writes exactly those keys.
func (u *undoCommand) confirm(w io.Writer) error {
	if u.yes {
		return nil
	}

	r := &u.report
	err := cmdutil.Confirm(u.cmd, fmt.Sprintf("Change %s of %s?", countKeys(r.Planned), describeSelectors(u.job.Selectors...)))
	if !errors.Is(err, cmdutil.ErrNoTerminal) {
		return err
	}

	r.Finish = u.finishCommand()
	fmt.Fprintf(w, "To write, run:\n  %s\n", r.Finish)
	return errors.Join(cmdutil.ErrNoTerminal, cmdutil.PrintIfJSON(u.cmd, r))
}

func (u *undoCommand) printPreview(w io.Writer) {
	r, when := &u.report, ""
	if !r.Time.IsZero() {
		when = ", as of " + formatUndoTime(r.Time)
	}
	fmt.Fprintf(w, "Keyspace %s at revision %d%s, from the %s. Since then:\n", r.Keyspace, r.Revision, when, r.Source)
	changed, created := "kept; to revert, add --revert-changed", "kept; to delete, add --delete-created"
	if u.job.RevertChanged {
		changed = "to be reverted"
	}
	if u.job.DeleteCreated {
		created = "to be deleted"
	}
	line := func(n int64, what, action string) {
		if n > 0 {
			what += ": " + action
		}
		fmt.Fprintf(w, "  %s %s\n", countKeys(n), what)
	}
	line(r.Found.Deleted, "deleted", "to be brought back")
	line(r.Found.Changed, "changed", changed)
	line(r.Found.Created, "created", created)
	if r.Found.Leased > 0 {
		line(r.Found.Leased, "with a lease or a session, then or now", "skipped")
	}
	if r.Found.Newer > 0 {
		line(r.Found.Newer, fmt.Sprint("written after revision ", u.job.Since), "skipped")
	}
}

// printWritten reports the writes, which err may have ended, and returns the error of the command.
func (u *undoCommand) printWritten(w io.Writer, err error) error {
	done, verb := u.report.Written, "Brought back"
	if err != nil {
		verb = "Incomplete: brought back at least"
	}
	fmt.Fprintf(w, "%s %s, reverted %d and deleted %d.\n", verb, countKeys(done.Restored), done.Reverted, done.Deleted)
	if done.Conflicts > 0 {
		fmt.Fprintf(w, "Skipped %s that another write has changed meanwhile.\n", countKeys(done.Conflicts))
	}
	if err == nil && done.TooLarge == 0 {
		return nil
	}
	if err == nil {
		err = cmdutil.WithHint(fmt.Errorf("%s could not be written: the size exceeds a limit", countKeys(done.TooLarge)),
			"if limits.max-request-bytes was lowered, raise it again. Read a value above 5 MiB from a drill, with `holdfast restore --drill`")
	}
	return u.printRemainder(w, err)
}

// printRemainder prints how to do the work that err has prevented, and returns the error of the command.
func (u *undoCommand) printRemainder(w io.Writer, err error) error {
	u.report.Finish = u.finishCommand()
	fmt.Fprintf(w, "To finish, run:\n  %s\n", u.report.Finish)
	switch {
	case u.cmd.Context().Err() != nil:
		return errors.New("interrupted: the undo is incomplete")
	case lacksSpace(err) && u.report.Source == "history":
		fmt.Fprintln(w, "Raise the quota first. Do not compact, because a compaction deletes the history that this undo needs.")
		if until := u.report.HeldUntil; !until.IsZero() {
			fmt.Fprintf(w, "That history is kept until %s, unless a client such as kube-apiserver compacts.\n", formatUndoTime(until))
			fmt.Fprintln(w, "Meanwhile, writes fail if they need its room.")
		}
	case errors.Is(err, mvcc.ErrCompacted):
		return cmdutil.WithHint(err, "the history was compacted meanwhile, so that command reads the backups")
	}
	return err
}

// finishCommand returns the command that writes what the preview has shown, whenever it runs. It has no
// password.
func (u *undoCommand) finishCommand() string {
	at := strconv.FormatInt(u.report.Revision, 10)
	if u.report.Keyspace == admintypes.KeyspaceConsulKV && !u.report.Time.IsZero() { // backups know only etcd's revisions
		at = u.report.Time.UTC().Format(time.RFC3339Nano)
	}
	words := []string{"holdfast", "undo", "--at", at, "--keep-after", strconv.FormatInt(u.job.Since, 10)}
	if h := u.target.History; h != nil { // histories can have the same revisions
		words = append(words, "--history", h.String())
	}
	words = append(words, selectorArgs(u.job.Selectors...)...)

	replaced := []string{"at", "keep-after", "history", "prefix", "exact-key", "all-keys", "dry-run", "yes"}
	u.cmd.Flags().Visit(func(f *pflag.Flag) {
		values := []string{f.Value.String()}
		if list, ok := f.Value.(pflag.SliceValue); ok {
			values = list.GetSlice()
		}
		for _, value := range values {
			switch {
			case slices.Contains(replaced, f.Name), cmdutil.AliasedFlag(f) != "":
			case f.Name == "user":
				name, _, _ := strings.Cut(value, ":")
				words = append(words, "--user", name)
			case f.Value.Type() != "bool":
				words = append(words, "--"+f.Name, value)
			case value == "true":
				words = append(words, "--"+f.Name)
			}
		}
	})
	return shell.Join(append(words, "--yes")...)
}

func formatUndoTime(t time.Time) string { return t.UTC().Format("2006-01-02 15:04:05.999 MST") }

func countKeys(n int64) string {
	if n == 1 {
		return "1 key"
	}
	return fmt.Sprint(n, " keys")
}

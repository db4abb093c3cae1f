package applycmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"reflect"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

const help = `Make the CAs, subjects, grants, quotas and backup schedule of a cluster match a
YAML file, such as this one:

  cas:
    web:
      policy: {sans: ["dns:**.example.com"], life: 30d}
      acme: {enabled: true}
  subjects:
    shop: {etcd-rw: [/shop/]}
  grants:
    shop: {ca: web, client: true, hosts: [shop.example.com], ttl: 365d}

The whole file is validated before the first change. A second run changes
nothing, and several hosts can apply the same file at the same time.

The command removes only entries with "absent: true", and lists what exists but
is not declared. It never replaces or deletes a CA, and prints no secrets. It
skips a revoked grant, a removed subject, a disabled CA, and an entry that would
restore a permission or a CA setting that an admin withdrew by hand.

If you delete a subject or a grant from the file, it keeps its access, and every
run reports it as missing. Mark it as absent to remove it, or keep it with
--forget.

The exit code is 0 if the cluster matches the file, 1 after an error, and 3 if
--check finds a difference, or an entry is skipped or missing. "holdfast status"
also reports a rejected file, and skipped or missing entries.

docs/reference/apply-file.md describes all keys.`

// exitDiffers is the exit code for a cluster that does not match the file.
const exitDiffers = cmdutil.ExitCode(3)

type options struct {
	target               cmdutil.Target
	file, name           string
	forget               []string
	check, export, watch bool
	wait                 time.Duration

	skipped []string // the entries that the last run has skipped
}

// NewApply returns the command `holdfast apply`.
func NewApply() *cobra.Command {
	var o options
	cmd := &cobra.Command{
		Use: "apply -f FILE", Short: "Set up CAs, subjects, grants and backups from a file", Args: cobra.NoArgs,
		Long: help,
		Example: `  holdfast apply -f apply.yaml --check
  holdfast apply -f apply.yaml
  holdfast apply --export > current.yaml
  holdfast apply --forget subjects.contractor`,
		RunE: func(cmd *cobra.Command, _ []string) error { return o.run(cmd) },
	}
	f := cmd.Flags()
	f.StringVarP(&o.file, "file", "f", "", "YAML or JSON `file` to apply, or - for standard input")
	f.BoolVar(&o.check, "check", false, "print the difference, and change nothing")
	f.BoolVar(&o.export, "export", false, "print the current state as a file")
	f.BoolVar(&o.watch, "watch", false, "keep running: retry until the file is applied, and apply it again when it changes")
	f.StringVar(&o.name, "name", "", "`name` under which the cluster records the file's entries, if you apply several files (default: the file's base name)")
	f.StringArrayVar(&o.forget, "forget", nil, "keep this `entry`, such as subjects.NAME or grants.NAME, although it was deleted from its file (repeatable)")
	cmdutil.DurationVar(f, &o.wait, "wait", defaultWait, "how long to wait for a cluster that is starting or unavailable")
	o.target.AddFlags(cmd)
	cmdutil.AddResultFlag(cmd)
	return cmd
}

func (o *options) run(cmd *cobra.Command) error {
	switch {
	case len(o.forget) > 0 && (o.file != "" || o.name != "" || o.check || o.watch || o.export):
		return cmdutil.UsageError(errors.New("--forget cannot be combined with --file, --name, --check, --watch or --export"))
	case len(o.forget) > 0:
		return o.forgetEntries(cmd)
	case o.export && (o.file != "" || o.name != "" || o.check || o.watch):
		return cmdutil.UsageError(errors.New("--export cannot be combined with --file, --name, --check or --watch"))
	case o.export:
		return o.printState(cmd)
	case o.file == "":
		return cmdutil.UsageError(errors.New("specify -f FILE or --export"))
	case o.watch && (o.check || o.file == "-" || cmd.Flags().Changed("wait")):
		return cmdutil.UsageError(errors.New("--watch cannot be combined with --check, --wait or standard input"))
	case o.watch:
		o.wait = 0 // watch retries by itself, with the newest file
		return watch(cmd.Context(), o.file, cmd.ErrOrStderr(), watchSteps{
			apply:   func(f *file) error { return o.apply(cmd, f) },
			recheck: func(f *file) error { return o.recheck(cmd.Context(), f) },
			record:  func(outcome error) error { return o.record(cmd.Context(), outcome) },
		})
	}
	f, err := load(cmd.InOrStdin(), o.file)
	if err == nil {
		err = o.apply(cmd, f)
	} else if errors.As(err, new(*fs.PathError)) { // a mistyped name is no outcome of a file
		return err
	}
	if o.check {
		return err
	}
	if unrecorded := o.record(cmd.Context(), err); unrecorded != nil && (err == nil || errors.Is(err, exitDiffers)) {
		fmt.Fprintln(cmd.ErrOrStderr(), "note: `holdfast status` does not show this outcome:", unrecorded)
	}
	return err
}

// record tells the cluster the outcome of a run, for its status.
func (o *options) record(ctx context.Context, outcome error) error {
	report := admintypes.ApplyOutcome{File: o.file, Watch: o.watch}
	if o.file == "-" {
		report.File = cmdutil.StandardInput
	}
	switch {
	case errors.Is(outcome, cmdutil.ErrUsage):
		return nil
	case errors.Is(outcome, exitDiffers) && len(o.skipped) == 0:
		// The status finds missing entries in their own records, which another file's success keeps.
	case errors.Is(outcome, exitDiffers):
		report.Problem = "these entries were skipped: " + strings.Join(o.skipped, ", ")
	case outcome != nil:
		report.Problem = strings.ReplaceAll(strings.ReplaceAll(outcome.Error(), report.File+": ", ""), "\n", "; ")
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	_, err := api.RecordApply.Call(ctx, &o.target, report)
	if errors.Is(err, admintypes.ErrNoRoute) { // the member runs an earlier release
		return nil
	}
	return err
}

func (o *options) noteSkipped(r *report) {
	o.skipped = nil
	for _, i := range r.Skipped {
		o.skipped = append(o.skipped, i.Entry)
	}
}

// recheck returns exitDiffers unless it finds that no entry of f is skipped or missing anymore.
func (o *options) recheck(ctx context.Context, f *file) error {
	if r, err := converge(ctx, &o.target, f, o.source(), true, io.Discard); err == nil {
		o.noteSkipped(r)
		if len(r.Skipped) == 0 && len(r.Missing) == 0 {
			return nil
		}
	}
	return exitDiffers
}

func (o *options) apply(cmd *cobra.Command, f *file) error {
	var r *report
	err := await(cmd.Context(), &o.target, f, o.wait, cmd.ErrOrStderr())
	if err == nil {
		r, err = converge(cmd.Context(), &o.target, f, o.source(), o.check, cmd.ErrOrStderr())
	}
	if err != nil && cmd.Context().Err() != nil {
		err = cmdutil.WithHint(errors.New("interrupted"), "run the command again to complete it")
	}
	if r == nil {
		return err
	}
	o.noteSkipped(r)
	var text strings.Builder
	printItems(&text, "", r.Changes)
	printItems(&text, "skipped", r.Skipped)
	printItems(&text, "missing", r.Missing)
	printItems(&text, "undeclared", r.Undeclared)
	switch {
	case err != nil:
	case o.check && r.Changed:
		fmt.Fprintf(&text, "the cluster differs from %s; nothing was changed\n", f.name)
		err = exitDiffers
	case len(r.Missing) > 0:
		fmt.Fprintf(&text, "the cluster differs from %s, because the missing entries still have access\n", f.name)
		err = exitDiffers
	case len(r.Skipped) > 0:
		fmt.Fprintf(&text, "the cluster differs from %s in the skipped entries\n", f.name)
		err = exitDiffers
	case r.Changed:
		fmt.Fprintf(&text, "the cluster now matches %s\n", f.name)
	default:
		fmt.Fprintf(&text, "the cluster matches %s; nothing was changed\n", f.name)
	}
	return cmp.Or(cmdutil.PrintResult(cmd, r, "%s", &text), err)
}

func printItems(w io.Writer, label string, items []item) {
	for _, i := range items {
		fmt.Fprintln(w, cmp.Or(label, i.Action), cmdutil.Printable(i.Entry))
		for _, line := range i.Details {
			fmt.Fprintln(w, "  "+cmdutil.Printable(line))
		}
	}
}

// exportableState waits like await and returns the state. It fails below neededLevel, because the
// exported file would restore what an admin withdraws through a member that keeps no record.
func exportableState(ctx context.Context, c api.Caller, limit time.Duration, log io.Writer) (*state, error) {
	if err := await(ctx, c, &file{}, limit, log); err != nil {
		return nil, err
	}
	s, err := readState(ctx, c)
	if err != nil {
		return nil, err
	}
	return s, s.checkLevel("exports")
}

func (o *options) printState(cmd *cobra.Command) error {
	s, err := exportableState(cmd.Context(), &o.target, o.wait, cmd.ErrOrStderr())
	if err != nil {
		return err
	}
	f := s.export()
	printItems(cmd.ErrOrStderr(), "note: not exported:", s.undeclared(f))

	text, err := userfile.FormatYAML(f)
	if err != nil {
		return err
	}
	var tree map[string]any
	if err := userfile.DecodeYAML(text, &tree); err != nil {
		return err
	}
	return cmdutil.PrintResult(cmd, tree, "%s", text)
}

const (
	watchInterval = time.Second
	maxRetryDelay = 30 * time.Second
)

// watchSteps are the actions of watch.
type watchSteps struct {
	apply, recheck func(*file) error
	record         func(outcome error) error
}

// watch applies each version of a file once, and retries after errors. It does not undo later changes
// to the cluster, because hosts that receive a new version at different times would undo each other's.
//
// watch passes each outcome to record until that succeeds. It repeats a failure, because the success of
// another host or file ends the report.
func watch(ctx context.Context, name string, log io.Writer, steps watchSteps) error {
	var (
		seen     *file
		applied  bool
		since    time.Time // when this version was first read
		next     time.Time // of the next attempt
		reported string
		outcome  error
		recordAt time.Time // zero if the outcome needs no further record
	)
	for range wait.NowAndEvery(ctx, watchInterval) {
		f, err := load(nil, name)
		if !reflect.DeepEqual(f, seen) {
			// A file that is being written can be valid but lack a limit, so wait until it is stable.
			seen, applied, since, next, reported, recordAt = f, false, time.Now(), time.Time{}, "", time.Time{}
			continue
		}
		if err == nil && !applied && !time.Now().Before(next) {
			err = steps.apply(f)
			applied = err == nil || errors.Is(err, exitDiffers)
			next = time.Now().Add(min(time.Since(since)/4, maxRetryDelay))
			outcome, recordAt = err, time.Now()
		} else if err != nil && err.Error() != reported { // the file cannot be loaded
			outcome, recordAt = err, time.Now()
		} else if errors.Is(outcome, exitDiffers) && !recordAt.IsZero() && !time.Now().Before(recordAt) {
			outcome = steps.recheck(f)
		}
		if !recordAt.IsZero() && !time.Now().Before(recordAt) {
			switch unrecorded := steps.record(outcome); {
			case f != nil && !applied, unrecorded == nil && outcome == nil: // the next attempt has its own outcome
				recordAt = time.Time{}
			case unrecorded == nil:
				recordAt = time.Now().Add(maxRetryDelay)
			}
		}
		if errors.Is(err, cmdutil.ErrUsage) {
			return err
		}
		if err != nil && !applied && ctx.Err() == nil && err.Error() != reported {
			reported = err.Error()
			cmdutil.PrintError(log, err)
			fmt.Fprintln(log, "retrying until the file is applied")
		}
	}
	return nil
}

package applycmd

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"reflect"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"go.yaml.in/yaml/v3"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

const help = `Make the CAs, subjects, grants and backup schedule of a cluster match a YAML
file, such as this one:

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

The exit code is 0 if the cluster matches the file, 1 after an error, and 3 if
--check finds a difference or an entry is skipped.

docs/reference/apply-file.md describes all keys.`

// exitDiffers is the exit code for a cluster that does not match the file.
const exitDiffers = cmdutil.ExitCode(3)

type options struct {
	target               cmdutil.Target
	file                 string
	check, export, watch bool
	wait                 time.Duration
}

// NewApply returns the command `holdfast apply`.
func NewApply() *cobra.Command {
	var o options
	cmd := &cobra.Command{
		Use: "apply -f FILE", Short: "Set up CAs, subjects, grants and backups from a file", Args: cobra.NoArgs,
		Long: help,
		Example: `  holdfast apply -f apply.yaml --check
  holdfast apply -f apply.yaml
  holdfast apply --export > current.yaml`,
		RunE: func(cmd *cobra.Command, _ []string) error { return o.run(cmd) },
	}
	f := cmd.Flags()
	f.StringVarP(&o.file, "file", "f", "", "YAML or JSON `file` to apply, or - for standard input")
	f.BoolVar(&o.check, "check", false, "print the difference, and change nothing")
	f.BoolVar(&o.export, "export", false, "print the current state as a file")
	f.BoolVar(&o.watch, "watch", false, "keep running: retry until the file is applied, and apply it again when it changes")
	cmdutil.DurationVar(f, &o.wait, "wait", defaultWait, "how long to wait for a cluster that is starting or unavailable")
	o.target.AddFlags(cmd)
	cmdutil.AddResultFlag(cmd)
	return cmd
}

func (o *options) run(cmd *cobra.Command) error {
	switch {
	case o.export && (o.file != "" || o.check || o.watch):
		return cmdutil.UsageError(errors.New("--export cannot be combined with --file, --check or --watch"))
	case o.export:
		return o.printState(cmd)
	case o.file == "":
		return cmdutil.UsageError(errors.New("specify -f FILE or --export"))
	case o.watch && (o.check || o.file == "-" || cmd.Flags().Changed("wait")):
		return cmdutil.UsageError(errors.New("--watch cannot be combined with --check, --wait or standard input"))
	case o.watch:
		o.wait = 0 // watch retries by itself, with the newest file
		return watch(cmd.Context(), o.file, cmd.ErrOrStderr(), func(f *file) error { return o.apply(cmd, f) })
	}
	f, err := load(cmd.InOrStdin(), o.file)
	if err != nil {
		return err
	}
	return o.apply(cmd, f)
}

func (o *options) apply(cmd *cobra.Command, f *file) error {
	var r *report
	err := await(cmd.Context(), &o.target, f, o.wait, cmd.ErrOrStderr())
	if err == nil {
		r, err = converge(cmd.Context(), &o.target, f, o.check, cmd.ErrOrStderr())
	}
	if err != nil && cmd.Context().Err() != nil {
		err = cmdutil.WithHint(errors.New("interrupted"), "run the command again to complete it")
	}
	if r == nil {
		return err
	}
	var text strings.Builder
	printItems(&text, "", r.Changes)
	printItems(&text, "skipped", r.Skipped)
	printItems(&text, "undeclared", r.Undeclared)
	switch {
	case err != nil:
	case o.check && r.Changed:
		fmt.Fprintf(&text, "the cluster differs from %s; nothing was changed\n", f.name)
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
	var text bytes.Buffer
	var tree map[string]any
	enc := yaml.NewEncoder(&text)
	enc.SetIndent(2)
	if err := errors.Join(enc.Encode(f), enc.Close(), userfile.DecodeYAML(text.Bytes(), &tree)); err != nil {
		return err
	}
	return cmdutil.PrintResult(cmd, tree, "%s", &text)
}

const (
	watchInterval = time.Second
	maxRetryDelay = 30 * time.Second
)

// watch applies each version of a file once, and retries after errors. It does not undo later changes
// to the cluster, because hosts that receive a new version at different times would undo each other's.
func watch(ctx context.Context, name string, log io.Writer, apply func(*file) error) error {
	var (
		seen     *file
		applied  bool
		since    time.Time // when this version was first read
		next     time.Time // of the next attempt
		reported string
	)
	for range wait.NowAndEvery(ctx, watchInterval) {
		f, err := load(nil, name)
		if !reflect.DeepEqual(f, seen) {
			// A file that is being written can be valid but lack a limit, so wait until it is stable.
			seen, applied, since, next, reported = f, false, time.Now(), time.Time{}, ""
			continue
		}
		if err == nil && !applied && !time.Now().Before(next) {
			err = apply(f)
			applied = err == nil || errors.Is(err, exitDiffers)
			next = time.Now().Add(min(time.Since(since)/4, maxRetryDelay))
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

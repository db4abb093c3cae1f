package securitycmd

import (
	"archive/tar"
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

// maxDiagnostics limits the response with the files of all members, in bytes.
const maxDiagnostics = 256 << 20

func newDebugBundle() *cobra.Command {
	var t cmdutil.Target
	var out string
	var cpu time.Duration
	cmd := &cobra.Command{
		Use: "bundle", Short: "Collect a support bundle from all reachable members", Args: cobra.NoArgs,
		Long: `Collect the status, metrics, usage by caller, configuration and profiles of
every reachable member into one tar.gz file. The members keep running, and the
cluster needs no quorum. Only admins may run this command.

The bundle contains no secret, key name, prefix or value. It does contain
addresses, file paths, and the names of members and callers.

If a member or a file is missing, the command says why, and still succeeds.`,
		Example: `  holdfast debug bundle
  holdfast debug bundle --cpu-profile 30s --out slow-writes.tar.gz`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if cpu < 0 || cpu > admintypes.MaxCPUProfile {
				return cmdutil.UsageError(errors.New("--cpu-profile must be between 0 and 1m"))
			}
			b := &bundle{Time: cmdutil.Now().UTC().Truncate(time.Second), Missing: []missingPart{}, content: map[string][]byte{}}
			return b.save(cmd, &t, cmp.Or(out, b.name()+".tar.gz"), cpu)
		},
	}
	cmd.Flags().StringVar(&out, "out", "", "the `file` to create (default: holdfast-bundle-TIME.tar.gz)")
	cmdutil.AcceptStdout(cmd, "out")
	cmdutil.DurationVar(cmd.Flags(), &cpu, "cpu-profile", 5*time.Second, "duration of the CPU profile, at most 1m; 0 omits the profile")
	cmdutil.AddResultFlag(cmd)
	t.AddFlags(cmd)
	t.AddUserFlag(cmd)
	return cmd
}

// bundle is a support bundle. Its exported fields form index.json.
type bundle struct {
	Time    time.Time     `json:"time"`
	Through string        `json:"collectedBy"` // ID of the member that asked the others
	Members int           `json:"members"`
	Reached int           `json:"membersCollected"`
	Files   []string      `json:"files"`
	Missing []missingPart `json:"missing"`

	content map[string][]byte
}

// missingPart is a member's directory or a file that a bundle lacks.
type missingPart struct {
	Part   string `json:"part"`
	Reason string `json:"reason"`
}

func (b *bundle) name() string { return "holdfast-bundle-" + b.Time.Format("20060102T150405Z") }

// save collects the bundle, writes it to out and reports the result.
func (b *bundle) save(cmd *cobra.Command, t *cmdutil.Target, out string, cpu time.Duration) error {
	var write func([]byte) error
	if out == cmdutil.Stdout {
		if f, ok := cmdutil.OutputFile(cmd.OutOrStdout()); ok && cmdutil.IsTerminal(f) {
			return cmdutil.UsageError(errors.New("--out - writes binary data, so redirect standard output to a file"))
		}
		stdout := cmdutil.DivertReport(cmd)
		write = func(data []byte) error { _, err := stdout.Write(data); return err }
	} else {
		file, err := cmdutil.CreateFile(out, 0o600)
		if err != nil {
			return err
		}
		defer file.Discard()
		write = func(data []byte) error { return file.Write(data) }
	}
	if cpu > 0 {
		fmt.Fprintf(cmd.ErrOrStderr(), "Profiling the members for %s.\n", cmdutil.FormatDuration(cpu))
	}
	if err := b.collect(cmd.Context(), t, cpu); cmd.Context().Err() != nil {
		return fmt.Errorf("%w: no bundle was written", cmdutil.ErrInterrupted)
	} else if err != nil {
		return err
	}
	data, err := b.archive()
	if err != nil {
		return err
	}
	if err := write(data); err != nil {
		return err
	}
	text := fmt.Sprintf("Wrote the support bundle of %d of %d members to %s.\n", b.Reached, b.Members, cmdutil.Printable(out))
	for _, m := range b.Missing {
		text += fmt.Sprintf("Missing: %s: %s\n", m.Part, cmdutil.Printable(m.Reason))
	}
	if b.Reached < b.Members {
		text += "If a missing member runs this release, collect another bundle with its address in --endpoints.\n"
	}
	result := struct {
		File string `json:"file"`
		*bundle
	}{out, b}
	return cmdutil.PrintResult(cmd, result, "%sThe bundle names hosts and callers, so review it before you share it.\n", text)
}

func (b *bundle) collect(ctx context.Context, c api.Caller, cpu time.Duration) error {
	all, err := api.CollectDiagnostics.UpTo(maxDiagnostics).Call(ctx, c, admintypes.DiagnosticsRequest{CPUProfileMillis: cpu.Milliseconds()})
	if errors.Is(err, admintypes.ErrNoRoute) {
		return cmdutil.WithHint(errors.New("this server cannot collect a support bundle"), "pass the client address of a member that runs this release in --endpoints")
	} else if err != nil {
		return err
	}
	b.Through, b.Members = all.Member, len(all.Members)
	for _, m := range all.Members {
		dir := pathElement(m.Name + "-" + m.ID)
		if m.Error != "" {
			b.Missing = append(b.Missing, missingPart{dir, m.Error})
			continue
		}
		b.Reached++
		for _, f := range m.Files {
			if name := dir + "/" + pathElement(f.Name); f.Error != "" {
				b.Missing = append(b.Missing, missingPart{name, f.Error})
			} else {
				b.content[name] = f.Data
			}
		}
	}
	const usageFile = "usage.json"
	usage, err := api.ShowUsage.UpTo(adminclient.MaxResponse).Call(ctx, c, admintypes.UsageQuery{})
	if err != nil {
		b.Missing = append(b.Missing, missingPart{usageFile, err.Error()})
		return nil
	}
	return b.addJSON(usageFile, usage)
}

var unsafeInPath = regexp.MustCompile(`^[.-]+|[^\w.-]+`)

// pathElement returns a file name that stays in its directory, whatever name a member has sent.
func pathElement(name string) string { return cmp.Or(unsafeInPath.ReplaceAllString(name, "_"), "_") }

func (b *bundle) addJSON(name string, v any) error {
	var text bytes.Buffer
	err := cmdutil.PrintJSON(&text, v)
	b.content[name] = text.Bytes()
	return err
}

// archive returns the index and the files as a compressed tar file with one top-level directory.
func (b *bundle) archive() ([]byte, error) {
	const indexFile = "index.json"
	b.Files = append([]string{indexFile}, slices.Sorted(maps.Keys(b.content))...)
	if err := b.addJSON(indexFile, b); err != nil {
		return nil, err
	}
	var out bytes.Buffer
	compressed := gzip.NewWriter(&out)
	w := tar.NewWriter(compressed)
	for _, name := range b.Files {
		data := b.content[name]
		if err := w.WriteHeader(&tar.Header{Name: b.name() + "/" + name, Mode: 0o600, Size: int64(len(data)), ModTime: b.Time}); err != nil {
			return nil, err
		}
		if _, err := w.Write(data); err != nil {
			return nil, err
		}
	}
	err := errors.Join(w.Close(), compressed.Close())
	return out.Bytes(), err
}

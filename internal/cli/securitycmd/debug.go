package securitycmd

import (
	"encoding/hex"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/base/ordered"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/store/storage"
)

// NewDebug returns the command `holdfast debug`.
func NewDebug() *cobra.Command {
	cmd := &cobra.Command{
		Use: "debug", Short: "Collect a support bundle, or inspect the data of members",
		Long: `Collect a support bundle, or inspect the data directory of a stopped member or
the stored data of running members.

Output from a data directory is decrypted, and must be treated as sensitive.
Secrets that have an additional layer of encryption remain encrypted.`,
		Example: `  holdfast debug bundle
  holdfast debug scrub --data-dir holdfast.data
  holdfast debug hashes`,
	}
	cmd.AddCommand(newDebugBundle(), newDebugLog(), newDebugRows(), newDebugAudit(), newDebugScrub(), newDebugHashes())
	return cmd
}

// withDirectory opens the data directory named by --data-dir, calls f, and closes the directory.
func withDirectory(o *offlineFlags, cmd *cobra.Command, f func(d *datadir.Dir) error) error {
	if o.dataDir == "" {
		return cmdutil.UsageError(errors.New("--data-dir is required"))
	}
	d, err := o.open(cmd.ErrOrStderr())
	if err != nil {
		return err
	}
	return errors.Join(f(d), d.Close())
}

// withState is like withDirectory, for a command that opens the log and the storage engine. Both
// create files when they are opened.
func withState(o *offlineFlags, cmd *cobra.Command, f func(d *datadir.Dir) error) error {
	if err := o.refuseRoot("run the command as that user"); err != nil {
		return err
	}
	return withDirectory(o, cmd, f)
}

func newDebugRows() *cobra.Command {
	var o offlineFlags
	var t cmdutil.Target
	var limit int
	var name string
	cmd := &cobra.Command{
		Use: "raw-get [HEX-PREFIX]", Short: "Print raw rows from the storage engine in hexadecimal", Args: cobra.MaximumNArgs(1),
		Long: `Print raw rows from the storage engine, with keys and values in hexadecimal.
With HEX-PREFIX, only keys with that prefix are printed. The row format is
documented in docs/formats. Raft log entries since the last flush are not
included. Run the command as the owner of the data directory.

With --stored KEY instead of --data-dir, the command shows how a running member
stores the latest version of that key. A value that is encrypted by an
encryption configuration is shown as ciphertext.`,
		Example: `  holdfast debug raw-get --data-dir holdfast.data --limit 10
  holdfast debug raw-get --stored /registry/secrets/default/db`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if name != "" {
				if o.dataDir != "" || len(args) > 0 {
					return cmdutil.UsageError(errors.New("--stored queries a running member and cannot be combined with --data-dir or HEX-PREFIX"))
				}
				return printStored(cmd, &t, name)
			}
			cmdutil.WarnUnused(cmd, "without --stored")
			var span storage.Span
			if len(args) == 1 {
				prefix, err := hex.DecodeString(args[0])
				if err != nil {
					return cmdutil.UsageError(fmt.Errorf("HEX-PREFIX %q: %w; to look up an etcd key, use --stored KEY", args[0], err))
				}
				span = storage.Span{Start: prefix, End: ordered.PrefixEnd(prefix)}
			}
			if err := cmdutil.MakePrivate(cmd.OutOrStdout()); err != nil { // The rows are decrypted.
				return err
			}
			return withState(&o, cmd, func(d *datadir.Dir) error {
				return d.Rows(cmd.Context(), span, limit, func(key, value []byte) error {
					if cmdutil.WantsJSON(cmd) {
						row := map[string]string{"key": hex.EncodeToString(key), "value": hex.EncodeToString(value)}
						return cmdutil.JSONLines(cmd.OutOrStdout()).Encode(row)
					}
					_, err := fmt.Fprintf(cmd.OutOrStdout(), "%x %x\n", key, value)
					return err
				})
			})
		},
	}
	cmdutil.AddResultFlag(cmd)
	o.flags(cmd, "the data directory")
	t.AddFlags(cmd)
	cmd.Flags().StringVar(&name, "stored", "", "print the stored representation of this key on a running member")
	cmd.Flags().IntVar(&limit, "limit", 1000, "maximum number of rows")
	return cmd
}

func newDebugAudit() *cobra.Command {
	var o offlineFlags
	cmd := &cobra.Command{
		Use: "audit", Short: "Print and verify the audit log of a stopped member", Args: cobra.NoArgs,
		Example: "  holdfast debug audit --data-dir holdfast.data",
		RunE: func(cmd *cobra.Command, _ []string) error {
			enc := cmdutil.JSONLines(cmd.OutOrStdout())
			return withDirectory(&o, cmd, func(d *datadir.Dir) error {
				report, err := d.ReadAudit(func(e audit.Event) error { return enc.Encode(e) })
				if err != nil {
					return err
				}
				return printReport(cmd.ErrOrStderr(), report)
			})
		},
	}
	cmdutil.AddResultFlag(cmd, "json")
	o.flags(cmd, "the data directory")
	return cmd
}

func printReport(w io.Writer, r audit.Report) error {
	_, err := fmt.Fprintf(w, "%d events in %d files, numbers %d to %d, chain verified\n", r.Events, r.Files, r.First, r.Last)
	return err
}

func newDebugScrub() *cobra.Command {
	var o offlineFlags
	cmd := &cobra.Command{
		Use: "scrub", Short: "Check a data directory for corrupt files", Args: cobra.NoArgs,
		Long: `Verify every encrypted file in the data directory: tables, Raft log, audit log,
markers and keyring. A table or blob file that is missing counts as corrupt. The
data directory is not modified.

For each corrupt file, the command prints one line with the path, offset, kind
and reason. The exit code is 1 if any file is corrupt.`,
		Example: "  holdfast debug scrub --data-dir holdfast.data",
		RunE: func(cmd *cobra.Command, _ []string) error {
			damaged := []map[string]any{}
			err := withDirectory(&o, cmd, func(d *datadir.Dir) error {
				return d.Scrub(cmd.Context(), datadir.Unlimited, func(f seal.Finding) {
					damaged = append(damaged, map[string]any{"path": f.Path, "offset": f.Offset, "kind": f.Kind, "reason": fmt.Sprint(f.Err)})
					fmt.Fprintf(cmdutil.Notes(cmd), "%s\t%d\t%s\t%v\n", f.Path, f.Offset, f.Kind, f.Err)
				})
			})
			if err == nil {
				err = cmdutil.PrintIfJSON(cmd, map[string]any{"damaged": damaged})
			}
			if err == nil && len(damaged) > 0 {
				return fmt.Errorf("found %d corrupt files", len(damaged))
			}
			return err
		},
	}
	cmdutil.AddResultFlag(cmd)
	o.flags(cmd, "the data directory")
	return cmd
}

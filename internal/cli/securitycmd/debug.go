package securitycmd

import (
	"encoding/hex"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/store/storage"
)

// NewDebug returns the command `holdfast debug`.
func NewDebug() *cobra.Command {
	cmd := &cobra.Command{
		Use: "debug", Short: "Inspect a data directory, or compare the data of members",
		Long: `Look into the data directory of a stopped member, or see how running members store data. Output from a data directory is
decrypted: protect it like the data itself. Secrets that the cluster stores encrypted stay encrypted.`,
		Example: `  holdfast debug scrub --data-dir holdfast.data
  holdfast debug hashes`,
	}
	cmd.AddCommand(newDebugLog(), newDebugRows(), newDebugAudit(), newDebugScrub(), newDebugHashes())
	return cmd
}

// withDirectory opens the directory in --data-dir, runs f and closes it.
func withDirectory(o *offline, cmd *cobra.Command, f func(d *datadir.Dir) error) error {
	if o.dataDir == "" {
		return cmdutil.UsageError(errors.New("--data-dir is required"))
	}
	d, err := o.open(cmd.ErrOrStderr())
	if err != nil {
		return err
	}
	return errors.Join(f(d), d.Close())
}

func newDebugRows() *cobra.Command {
	var o offline
	var t cmdutil.Target
	var limit int
	var name string
	cmd := &cobra.Command{
		Use: "raw-get [HEX-PREFIX]", Short: "Print rows of the state as they are in the storage, in hexadecimal", Args: cobra.MaximumNArgs(1),
		Long: `Print rows of the state as they are in the storage: key and value in hexadecimal, for all keys that begin with HEX-PREFIX
(default: all rows). docs/formats describes them. Entries of the log since the last flush are not included.

With --stored KEY instead of --data-dir, a running member returns how it stores the newest version of that key of the store:
values that an encryption configuration encrypts are shown as ciphertext.`,
		Example: `  holdfast debug raw-get --data-dir holdfast.data --limit 10
  holdfast debug raw-get --stored /registry/secrets/default/db`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if name != "" {
				if o.dataDir != "" || len(args) > 0 {
					return cmdutil.UsageError(errors.New("--stored asks a running member: without --data-dir and HEX-PREFIX"))
				}
				return printStored(cmd, &t, name)
			}
			cmdutil.WarnUnused(cmd, "without --stored")
			var span storage.Span
			if len(args) == 1 {
				prefix, err := hex.DecodeString(args[0])
				if err != nil {
					return cmdutil.UsageError(fmt.Errorf("HEX-PREFIX %q: %w; for a key of the store use --stored KEY", args[0], err))
				}
				span = storage.Span{Start: prefix, End: after(prefix)}
			}
			return withDirectory(&o, cmd, func(d *datadir.Dir) error {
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
	cmd.Flags().StringVar(&name, "stored", "", "show how a running member stores this key")
	cmd.Flags().IntVar(&limit, "limit", 1000, "maximum number of rows")
	return cmd
}

// after returns the smallest key above every key with the prefix; nil if there is none.
func after(prefix []byte) []byte {
	end := append([]byte(nil), prefix...)
	for len(end) > 0 {
		if end[len(end)-1]++; end[len(end)-1] != 0 {
			return end
		}
		end = end[:len(end)-1]
	}
	return nil
}

func newDebugAudit() *cobra.Command {
	var o offline
	cmd := &cobra.Command{
		Use: "audit", Short: "Print the audit record, one event a line, as JSON, and verify its chain", Args: cobra.NoArgs,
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
	_, err := fmt.Fprintf(w, "%d events in %d files, numbers %d to %d, the chain verifies\n", r.Events, r.Files, r.First, r.Last)
	return err
}

func newDebugScrub() *cobra.Command {
	var o offline
	cmd := &cobra.Command{
		Use: "scrub", Short: "Verify every sealed file", Args: cobra.NoArgs,
		Long: `Verify every sealed file of the data directory: tables, log, audit record, markers, keyring. Each damaged file is one line:
path, offset, kind, reason. The exit code is 1 if there is one. Nothing is changed.`,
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
				return fmt.Errorf("%d damaged files", len(damaged))
			}
			return err
		},
	}
	cmdutil.AddResultFlag(cmd)
	o.flags(cmd, "the data directory")
	return cmd
}

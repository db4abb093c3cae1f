package backupcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupplan"
	"holdfast.dev/holdfast/internal/backup/blobstore"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

func newBackupList() *cobra.Command {
	var t cmdutil.Target
	var output string
	cmd := &cobra.Command{
		Use: "list [FROM]", Short: "List the backups at a backup destination", Args: cobra.MaximumNArgs(1),
		Long: `List the backups at a destination. For each cluster, the output shows the full
backups, the time ranges available for point-in-time recovery, any gaps, and the
recovery code or recipients that can decrypt each range.

The location (FROM) is a directory or s3://BUCKET/PREFIX. If FROM is omitted, a
member lists the destination of the backup schedule.

Listing backups does not require a decryption key. The command checks only that
all files of a range exist. To verify the contents of the files, use
"holdfast backup verify".`,
		Example: `  holdfast backup list
  holdfast backup list s3://backups/production`,
		RunE: func(cmd *cobra.Command, args []string) error {
			l := new(backuptypes.Listing)
			var err error
			if len(args) == 0 {
				*l, err = api.ListBackups.UpTo(maxListing).Call(cmd.Context(), &t, backuptypes.ListQuery{})
			} else {
				l, err = listBackups(cmd.Context(), args[0])
			}
			switch {
			case errors.Is(err, admintypes.ErrNoRoute):
				return cmdutil.WithHint(errors.New("the member runs an earlier release, which cannot list backups"), "specify the destination: holdfast backup list FROM")
			case err != nil:
				return err
			case output == "json":
				return cmdutil.PrintJSON(cmd.OutOrStdout(), l)
			}
			return printListing(cmd.OutOrStdout(), l)
		},
	}
	t.AddFlags(cmd)
	t.AddUserFlag(cmd)
	cmdutil.AddOutputFlag(cmd, &output)
	return cmd
}

// maxListing is the size limit of a response about the files at a backup destination, in bytes.
const maxListing = 1 << 30

// openDestination opens a directory or an S3 prefix. A directory must already exist.
func openDestination(ctx context.Context, destination string) (blobstore.Store, error) {
	if err := checkDestination(destination); err != nil {
		return nil, err
	}
	store, err := blobstore.At(destination, os.Getenv)
	if err != nil || blobstore.IsURL(destination) {
		return store, err
	}
	info, err := blobstore.Stat(ctx, destination)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, backupplan.ErrNothing.WithHint("%q does not exist", destination)
	case err == nil && !info.IsDir():
		return nil, cmdutil.UsageError(fmt.Errorf("%q is a file: specify its directory, or check the file with `holdfast backup verify`", destination))
	}
	return store, err
}

func listBackups(ctx context.Context, destination string) (*backuptypes.Listing, error) {
	store, err := openDestination(ctx, destination)
	if err != nil {
		return nil, err
	}
	return backupplan.List(ctx, store, destination, time.Now())
}

func printListing(out io.Writer, l *backuptypes.Listing) error {
	w := cmdutil.NewTable(out)
	w.Printf("%s, as of %s\n", l.Destination, cmdutil.FormatTime(l.Checked))
	if len(l.Clusters)+len(l.Manual)+len(l.Unusable) == 0 {
		w.Printf("there are no backups\n")
		return w.Flush()
	}
	competing := false
	for _, c := range l.Clusters {
		which := ""
		if c.ID == l.Current {
			which = " (this cluster)"
		} else if l.Current != "" {
			which = " (a previous or unrelated cluster)"
		}
		if c.SupersededBy != "" {
			which += ", superseded by " + cmdutil.Printable(c.SupersededBy)
		}
		w.Printf("\ncluster %s%s\n", c.ID, which)
		for i, h := range c.Histories {
			which = ""
			if h.Competing {
				which, competing = ", COMPETING", true
			} else if i > 0 && i == len(c.Histories)-1 {
				which = ", the newest"
			}
			by := cmdutil.Printable(backuptypes.HistorySummary{Hosts: h.Hosts}.By())
			w.Printf("  history %s%s: %d files, %s%s\n", h.ID, which, h.Files, userfile.RoundedSize(h.Bytes), by)
			printHistory(w, h)
		}
	}
	if len(l.Manual) > 0 {
		w.Printf("\nmanual backups\n")
	}
	for _, f := range l.Manual {
		w.Printf("  %s\tcluster %s\t%s\trevision %d\t%s\t%s\n", f.File, f.Cluster, cmdutil.FormatTime(f.Time), f.Revision, describeSize(f), describeKeys(f.Code, f.Recipients))
	}
	if len(l.Unusable) > 0 {
		w.Printf("\nUNUSABLE files\n")
	}
	for _, f := range l.Unusable {
		w.Printf("  %s: %s\n", f.File, f.Reason)
	}
	if !l.Unopened.IsZero() {
		w.Printf("\nThe incremental backups until %s were not opened, because there are too many.", backupplan.Moment(l.Unopened))
	}
	w.Printf("\nThe contents of the files were not read. To check them: holdfast backup verify FROM\n")
	if competing {
		w.Printf("Competing histories were written by clusters that ran at the same time. See docs/cluster/copies.md.\n")
	} else if len(l.Clusters) > 1 {
		w.Printf("Retention does not delete the files of a previous cluster. To delete them: holdfast backup prune FROM --cluster ID\n")
	}
	return w.Flush()
}

// printHistory prints the ranges and gaps of a history in log order.
func printHistory(w *cmdutil.Table, h backuptypes.ListedHistory) {
	gaps := h.Gaps
	printGaps := func(before uint64) {
		for ; len(gaps) > 0 && gaps[0].UntilIndex <= before; gaps = gaps[1:] {
			w.Printf("    GAP from %s until %s: files are missing or unusable\n", backupplan.Moment(gaps[0].From), backupplan.Moment(gaps[0].Until))
		}
	}
	for _, r := range h.Ranges {
		printGaps(r.FromIndex)
		from, until := backupplan.Moment(r.From), backupplan.Moment(r.Until)
		switch b := h.BlockedBy; {
		case !b.Blocks(r.From):
			w.Printf("    restorable from %s until %s\n", from, until)
		case b.Blocks(r.Until):
			w.Printf("    BLOCKED from %s until %s: a restore needs the later backup %s\n", from, until, b.File)
		default:
			w.Printf("    BLOCKED from %s until %s: a restore needs the later backup %s\n", from, backupplan.Moment(b.Before), b.File)
			w.Printf("    restorable from %s until %s\n", backupplan.Moment(b.Before), until)
		}
		w.Printf("      encrypted for %s\n", describeKeys(r.Code, r.Recipients))
		for _, f := range r.Full {
			w.Printf("      full backup %s\trevision %d\t%s\n", backupplan.Moment(f.Time), f.Revision, describeSize(f))
		}
		w.Printf("      %s\n", incrementals(r.Incremental))
	}
	printGaps(^uint64(0))
}

func describeSize(f backuptypes.ListedFile) string {
	if !f.SizeChecked {
		return userfile.RoundedSize(f.Bytes) + " (earlier release; only `backup verify` can detect truncation)"
	}
	return userfile.RoundedSize(f.Bytes)
}

func incrementals(n int) string {
	if n == 1 {
		return "1 incremental backup"
	}
	return fmt.Sprintf("%d incremental backups", n)
}

func describeKeys(code string, recipients []string) string {
	var keys []string
	if code != "" {
		keys = append(keys, "recovery code "+cmdutil.Printable(code))
	}
	for _, r := range recipients {
		keys = append(keys, "recipient "+cmdutil.Printable(r))
	}
	if keys == nil {
		return "recipients that an earlier release did not record"
	}
	return strings.Join(keys, ", or ")
}

package backupcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/backupplan"
	"holdfast.dev/holdfast/internal/backup/blobstore"
	"holdfast.dev/holdfast/internal/base/shell"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

// pruneFlags holds the flags of `holdfast backup prune`.
type pruneFlags struct {
	selection
	t          cmdutil.Target
	yes, force bool
	output     string
}

func newBackupPrune() *cobra.Command {
	var p pruneFlags
	cmd := &cobra.Command{
		Use: "prune FROM --cluster ID", Short: "Delete the scheduled backups of a previous cluster", Args: cobra.ExactArgs(1),
		Long: `Delete the scheduled backups that a previous cluster left at a destination. A
restore or failover creates a cluster with a new ID, and the retention policy
does not apply to the files of another cluster. To see the IDs, run
"holdfast backup list".

The command lists the backups to be deleted and prompts for confirmation. The
command refuses to delete the newest backups at the destination, the backups of
a cluster that has no successor there, and the backups of the cluster in the
current context. Manual backups are never deleted.`,
		Example: "  holdfast backup prune s3://backups/production --cluster 6451068f441d1f91",
		RunE:    func(cmd *cobra.Command, args []string) error { return p.run(cmd, args[0]) },
	}
	p.t.AddFlags(cmd)
	p.t.AddUserFlag(cmd)
	f := cmd.Flags()
	f.StringVar(&p.cluster, "cluster", "", "ID of the cluster to delete backups for")
	f.StringVar(&p.history, "history", "", "delete only the backups with this history ID")
	f.BoolVar(&p.yes, "yes", false, "do not ask for confirmation; required without a terminal")
	f.BoolVar(&p.force, "force", false, "delete the backups even if they are the most recent backups, or the cluster has no successor or is still running")
	cmdutil.AddOutputFlag(cmd, &p.output)
	return cmd
}

func (p *pruneFlags) run(cmd *cobra.Command, destination string) error {
	ctx := cmd.Context()
	id, history, err := p.parse()
	if err != nil {
		return err
	}
	if id == 0 {
		return cmdutil.UsageError(fmt.Errorf("--cluster is missing: run `holdfast backup list %s` to see the IDs", shell.Quote(destination)))
	}
	store, err := openDestination(ctx, destination)
	if err != nil {
		return err
	}
	plan, err := backupplan.Read(ctx, store, "")
	if err != nil {
		return err
	}
	if len(plan.Clusters) == 0 {
		return backupplan.ErrNothing.WithHint("%q contains no scheduled backups", destination)
	}
	cluster, lineage := plan.Cluster(id), backupplan.Relate(plan, nil)
	if cluster == nil || history != nil {
		if _, _, err := lineage.Select(backupplan.Target{Cluster: id, History: history}, time.Time{}); err != nil {
			return err
		}
	}
	histories := cluster.Histories
	if history != nil {
		histories = []*backupplan.History{cluster.History(*history)}
	}
	if !p.force {
		if err := p.refuseNeeded(ctx, plan, lineage.Of(id), histories); err != nil {
			return err
		}
	}
	var files []*backupplan.File
	var bytes int64
	for _, h := range histories {
		files = append(files, h.Files...)
	}
	for _, f := range files {
		bytes += f.Size
	}
	what := fmt.Sprintf("%d files (%s) of cluster %s, written from %s until %s",
		len(files), userfile.RoundedSize(bytes), admintypes.HexID(id), cmdutil.FormatTime(files[0].Time), cmdutil.FormatTime(histories[len(histories)-1].Until()))
	if !p.yes {
		if err := cmdutil.Confirm(cmd, "Delete "+what+"?"); err != nil {
			return err
		}
	}
	if err := p.remove(cmd, store, files, what); err != nil || history != nil {
		return err
	}
	return backupplan.RemoveNotes(ctx, store, plan, func(n backupfile.Note) bool { return n.To == id || n.Cluster == id })
}

// refuseNeeded returns an error if the histories to delete are the ones that a restore is most
// likely to need.
func (p *pruneFlags) refuseNeeded(ctx context.Context, plan *backupplan.Plan, c *backupplan.Relative, toDelete []*backupplan.History) error {
	const hint = "nothing was deleted. If you are sure that the files are not needed, add --force"
	cluster, newest := c.Files, plan.Clusters[len(plan.Clusters)-1].Newest()
	switch {
	case slices.ContainsFunc(toDelete, c.Competes):
		return cmdutil.WithHint(errors.New("these backups compete with those of a cluster that ran at the same time, and may be production's"),
			"nothing was deleted. Run `holdfast backup schedule --supersede` against production first, or add --force")
	case slices.Contains(toDelete, newest):
		return cmdutil.WithHint(errors.New("these are the newest backups at the destination"), hint)
	case len(newest.Full()) == 0:
		return cmdutil.WithHint(errors.New("the newest backups at the destination have no usable full backup yet"), hint)
	case !slices.Contains(toDelete, cluster.Newest()) && len(cluster.Newest().Full()) == 0:
		return cmdutil.WithHint(errors.New("the newest history of the specified cluster has no usable full backup yet"), hint)
	case !slices.Contains(toDelete, cluster.Newest()):
		return nil
	}
	if former := c.Predecessor; former != nil && c.ReplacedBy() == nil {
		return cmdutil.WithHint(fmt.Errorf("the specified cluster is the successor of cluster %s after a failover or restore and may contain the newest data", admintypes.HexID(former.ID)), hint)
	}
	if c.ReplacedBy() == nil {
		return cmdutil.WithHint(errors.New("no other cluster at the destination continues the specified cluster, so these may be its only backups"), hint)
	}
	// A test cluster also looks like a successor, so ask the current cluster if it is reachable.
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	s, err := api.BackupStatus.Call(ctx, &p.t, api.None{})
	if err == nil && s.Cluster == admintypes.HexID(cluster.ID) && s.Schedule != nil {
		return cmdutil.WithHint(errors.New("the specified cluster is running and has a backup schedule"), hint)
	}
	return nil
}

// remove deletes the files, and then lists the destination again to confirm that they are gone.
func (p *pruneFlags) remove(cmd *cobra.Command, store blobstore.Store, files []*backupplan.File, what string) error {
	progress := cmdutil.NewProgress(cmd.ErrOrStderr(), "deleted")
	progress.Unit = "files"
	_, err := backupplan.Remove(cmd.Context(), store, files, func(*backupplan.File) { progress.Add(1) })
	progress.End()
	var list []blobstore.Object
	if err == nil {
		list, err = store.List(cmd.Context())
	}
	if err != nil {
		return cmdutil.WithHint(fmt.Errorf("%d of %d files were deleted: %w", progress.Count, len(files), err), "run the command again to delete the remaining files")
	}
	exists := map[string]bool{}
	for _, o := range list {
		exists[o.Name] = true
	}
	if left := len(slices.DeleteFunc(slices.Clone(files), func(f *backupplan.File) bool { return !exists[f.String()] })); left > 0 {
		return cmdutil.WithHint(
			fmt.Errorf("%d of %d files still exist", left, len(files)),
			"check whether the files are under a retention lock, whether these credentials are allowed to delete them, and whether the cluster is still writing them",
		)
	}
	if p.output == "json" {
		return cmdutil.PrintJSON(cmd.OutOrStdout(), map[string]any{"cluster": admintypes.HexID(files[0].Cluster), "deleted": len(files)})
	}
	fmt.Fprintln(cmd.OutOrStdout(), "deleted", what)
	return nil
}

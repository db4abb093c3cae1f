package clustercmd

import (
	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

// NewStandby returns the command `holdfast standby`.
func NewStandby() *cobra.Command {
	cmd := &cobra.Command{
		Use: "standby", Short: "Run a standby for disaster recovery, and fail over to it",
		Long: `Run a standby for disaster recovery and failover. A standby keeps a copy of a
cluster at another site. A standby is not a member and does not count toward
quorum. A promoted standby becomes the first member of a new cluster.`,
		Example: `  holdfast standby run --context production --data-dir standby.data
  holdfast standby status --data-dir standby.data
  holdfast standby promote --data-dir standby.data`,
	}
	cmd.AddCommand(newStandbyRun(), newFollowStatus(), newTakeOver(), newAbandon(), newReseed(), newSalvage(), newForgetStandby())
	cmdutil.Suggest(cmd, "take-over takeover failover fail-over", "standby promote")
	cmdutil.Suggest(cmd, "start create add follow", "standby run")
	cmdutil.Suggest(cmd, "list ls", "status")
	cmdutil.Suggest(cmd, "remove delete rm", "standby forget")
	cmdutil.Suggest(cmd, "demote undo", "standby abandon")
	cmdutil.Suggest(cmd, "resync sync", "standby reseed")
	return cmd
}

package clustercmd

import (
	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

// NewStandby returns the command `holdfast standby`. Its subcommands are aliases of `holdfast
// follow` and its subcommands.
func NewStandby() *cobra.Command {
	cmd := &cobra.Command{
		Use: "standby", Short: "Run a standby for disaster recovery, and fail over to it",
		Long: `Run a standby for disaster recovery and failover. A standby keeps a copy of a
cluster at another site. A standby is not a member and does not count toward
quorum. A promoted standby becomes the first member of a new cluster.

These commands are aliases of "holdfast follow" and its subcommands.`,
		Example: `  holdfast standby run --context production --data-dir standby.data
  holdfast standby status --data-dir standby.data
  holdfast standby promote --data-dir standby.data`,
	}
	cmd.AddCommand(
		cmdutil.Alias(newStandbyRun(), "follow", "standby run"),
		cmdutil.Alias(newFollowStatus(), "follow status", "standby status"),
		cmdutil.Alias(newTakeOver(), "follow take-over", "standby promote"),
		cmdutil.Alias(newAbandon(), "follow abandon", "standby abandon"),
		cmdutil.Alias(newReseed(), "follow reseed", "standby reseed"),
		cmdutil.Alias(newSalvage(), "follow salvage", "standby salvage"),
		cmdutil.Alias(newForgetStandby(), "follow forget", "standby forget"),
	)
	cmdutil.Suggest(cmd, "take-over takeover failover fail-over", "standby promote")
	cmdutil.Suggest(cmd, "start create add follow", "standby run")
	return cmd
}

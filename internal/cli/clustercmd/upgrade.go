package clustercmd

import (
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/store/state"
)

// NewUpgrade returns the command `holdfast upgrade`.
func NewUpgrade() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "upgrade",
		Short: "Check and finish a rolling upgrade",
		Long: `Check and finish a rolling upgrade. Upgrade the members one at a time. For one
day after the last member is upgraded, new log and state features are not used,
so that you can downgrade any member. The cluster then raises its feature level,
and a downgrade is no longer possible.

For a cluster of Consul agents, specify the HTTP address of a server, such as
--endpoints http://127.0.0.1:8500.`,
		Example: `  # Before you restart each member, check that the cluster will keep quorum.
  holdfast upgrade check

  # Show the deadline for a downgrade, or finish the upgrade now.
  holdfast upgrade status
  holdfast upgrade finish`,
	}
	var t cmdutil.Target
	status := &cobra.Command{
		Use: "status", Short: "Show the feature level and the deadline for a downgrade", Args: cobra.NoArgs,
		Example: "  holdfast upgrade status",
		RunE: func(cmd *cobra.Command, _ []string) error {
			s, err := api.ShowUpgrade.Call(cmd.Context(), &t, api.None{})
			if err != nil {
				return err
			}
			if cmdutil.WantsJSON(cmd) {
				return cmdutil.PrintJSON(cmd.OutOrStdout(), s)
			}
			fmt.Fprintf(cmd.OutOrStdout(), "feature level %d\n", s.FeatureLevel)
			printUpgrade(cmd.OutOrStdout(), s.Upgrade)
			if fromEarlierVersion(s) {
				fmt.Fprintln(cmd.OutOrStdout(), earlierVersionHint)
			}
			return nil
		},
	}
	cmdutil.AddResultFlag(status)
	finish := &cobra.Command{
		Use: "finish", Short: "Raise the feature level now, which prevents a downgrade", Args: cobra.NoArgs,
		Long: `Finish a rolling upgrade by raising the feature level now. All members must be
running the new version. Afterward, the cluster uses the new features, and the
earlier version rejects the members' data directories. This command requires
admin permissions.`,
		Example: "  holdfast upgrade finish",
		RunE: func(cmd *cobra.Command, _ []string) error {
			s, err := api.FinishUpgrade.Call(cmd.Context(), &t, api.None{})
			if err != nil && fault.From(err).Kind == fault.Conflict {
				if now, err := api.ShowUpgrade.Call(cmd.Context(), &t, api.None{}); err == nil && fromEarlierVersion(now) {
					return cmdutil.WithHint(errors.New("the upgrade cannot be finished yet"), earlierVersionHint)
				}
			}
			if err != nil {
				return err
			}
			return cmdutil.PrintResult(cmd, s, "feature level %d is active on every member\n", s.FeatureLevel)
		},
	}
	cmdutil.AddResultFlag(finish)
	t.AddFlags(status)
	t.AddFlags(finish)
	t.AddUserFlag(status)
	t.AddUserFlag(finish)
	cmd.AddCommand(status, finish, newUpgradeCheck())
	return cmd
}

const earlierVersionHint = "the member that responded runs an earlier version than this command; upgrade every member, and then run `holdfast upgrade status` again"

// fromEarlierVersion reports whether s comes from a member that does not know this version's feature
// level, and therefore cannot report that an upgrade is in progress.
func fromEarlierVersion(s admintypes.UpgradeStatus) bool {
	return s.Upgrade == nil && s.FeatureLevel < state.MaxLevel
}

// printUpgrade prints the upgrade in progress, if there is one.
func printUpgrade(w io.Writer, u *admintypes.UpgradeInfo) {
	switch {
	case u == nil:
	case u.Until != nil:
		fmt.Fprintf(w, "upgraded: a downgrade is possible until %s, when feature level %d takes effect; to activate it now, run `holdfast upgrade finish`\n", u.Until.Local().Format(time.RFC1123), u.Level)
	default:
		fmt.Fprintf(w, "upgrade in progress: feature level %d is waiting for these members, which run an earlier version or have not started yet:\n", u.Level)
		for i, id := range u.Waiting {
			if i < len(u.Names) && u.Names[i] != "" { // earlier versions do not send names
				id += "  " + u.Names[i]
			}
			fmt.Fprintf(w, "  %s\n", id)
		}
	}
}

package clustercmd

import (
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

// NewUpgrade returns the command `holdfast upgrade`.
func NewUpgrade() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "upgrade",
		Short: "Check and finish a rolling upgrade",
		Long: `Members are upgraded one after the other. For a day after the last one, new features of the log and the state are not used, so
that every member can go back to the earlier version. Then the feature level is raised, and no member can go back.

For a cluster of Consul agents, give the HTTP address of a server: --endpoints http://127.0.0.1:8500`,
		Example: `  # Before you restart each member, check that the others keep the quorum.
  holdfast upgrade check

  # Show until when a downgrade is possible, or end that period now.
  holdfast upgrade status
  holdfast upgrade finish`,
	}
	var t cmdutil.Target
	status := &cobra.Command{
		Use: "status", Short: "Show the feature level, and until when members can go back", Args: cobra.NoArgs,
		Example: "  holdfast upgrade status",
		RunE: func(cmd *cobra.Command, _ []string) error {
			var s admintypes.UpgradeStatus
			if err := cmdutil.Call(cmd.Context(), &t, "upgrade", nil, &s); err != nil {
				return err
			}
			if cmdutil.WantsJSON(cmd) {
				return cmdutil.PrintJSON(cmd.OutOrStdout(), s)
			}
			fmt.Fprintf(cmd.OutOrStdout(), "feature level %d\n", s.FeatureLevel)
			printUpgrade(cmd.OutOrStdout(), s.Upgrade)
			return nil
		},
	}
	cmdutil.AddResultFlag(status)
	finish := &cobra.Command{
		Use: "finish", Short: "Raise the feature level now: no member can go back to the earlier version", Args: cobra.NoArgs,
		Long: `Raise the feature level now, if every member runs this version. From then on new features are used, and the earlier version
refuses the members' data directories. Only admins may do this.`,
		Example: "  holdfast upgrade finish",
		RunE: func(cmd *cobra.Command, _ []string) error {
			var s admintypes.UpgradeStatus
			if err := cmdutil.Call(cmd.Context(), &t, "upgrade/finish", struct{}{}, &s); err != nil {
				return err
			}
			return cmdutil.PrintResult(cmd, s, "feature level %d is in force on every member\n", s.FeatureLevel)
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

// printUpgrade prints the upgrade in progress, if there is one.
func printUpgrade(w io.Writer, u *admintypes.UpgradeInfo) {
	switch {
	case u == nil:
	case u.Until != nil:
		fmt.Fprintf(w, "upgraded: members can go back to the former version until %s, then feature level %d comes; sooner with `holdfast upgrade finish`\n", u.Until.Local().Format(time.RFC1123), u.Level)
	default:
		fmt.Fprintf(w, "being upgraded: feature level %d waits for these members, which run an earlier version or have not started yet:\n", u.Level)
		for i, id := range u.Waiting {
			if i < len(u.Names) && u.Names[i] != "" { // members of earlier versions send no names
				id += "  " + u.Names[i]
			}
			fmt.Fprintf(w, "  %s\n", id)
		}
	}
}

package clustercmd

import (
	"errors"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/server/node"
)

// NewReadOnly returns the command `holdfast read-only`.
func NewReadOnly() *cobra.Command {
	cmd := &cobra.Command{
		Use: "read-only", Short: "Make the cluster read-only, or writable again",
		Long: `In a read-only cluster, keys, leases, Consul KV entries, services, sessions and
users do not change. Reads, certificates, rotations, backups and membership
changes continue. "holdfast follow take-over" makes the former cluster
read-only. When a cluster is writable again, its leases and sessions restart
with their full TTL.`,
		Example: `  holdfast read-only on
  holdfast read-only off`,
	}
	cmd.AddCommand(newReadOnlyChange(true, "on", "Refuse writes from clients"))
	off := newReadOnlyChange(false, "off", "Accept writes from clients")
	off.Long = `Accept writes from clients again. The cluster refuses this while a cluster that
has taken over from it answers, because clients could write to both. If that
cluster does not answer, it is made read-only when it returns.`
	cmd.AddCommand(off)
	return cmd
}

func newReadOnlyChange(on bool, use, short string) *cobra.Command {
	var t cmdutil.Target
	change := admintypes.ReadOnlyChange{On: on}
	cmd := &cobra.Command{
		Use: use, Short: short, Args: cobra.NoArgs,
		Example: "  holdfast read-only " + use,
		RunE: func(cmd *cobra.Command, _ []string) error {
			members, err := t.Client()
			if err != nil {
				return err
			}
			if _, err := members.SetReadOnly(cmd.Context(), change); err != nil {
				if cmd.Context().Err() != nil {
					return cmdutil.WithHint(errors.New("interrupted before the cluster answered"), "the request may have arrived: `holdfast status` says whether the cluster is read-only")
				}
				return err
			}
			done := "the cluster accepts writes"
			var s node.Status
			if on {
				done = "the cluster is read-only; holdfast read-only off ends that"
			} else if members.Status(cmd.Context(), &s) == nil && len(s.AlarmDetails) > 0 {
				done = "the cluster is no longer read-only, but an alarm blocks writes: see `holdfast status`"
			}
			return cmdutil.PrintResult(cmd, map[string]bool{"readOnly": on, "alarm": len(s.AlarmDetails) > 0}, "%s\n", done)
		},
	}
	cmdutil.AddResultFlag(cmd)
	t.AddFlags(cmd)
	t.AddUserFlag(cmd)
	if !on {
		cmd.Flags().BoolVar(&change.Force, "force", false, "accept writes even if the cluster that took over still does")
	}
	return cmd
}

package clustercmd

import (
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

// NewReadOnly returns the command `holdfast read-only`.
func NewReadOnly() *cobra.Command {
	cmd := &cobra.Command{
		Use: "read-only", Short: "Make the cluster read-only, or writable again",
		Long: `Enable or disable read-only mode for the cluster. In a read-only cluster, keys,
leases, Consul KV entries, services, sessions and users cannot be modified.
Reads, certificate operations, rotations, backups and membership changes are
still allowed.

A failover with "holdfast standby promote" makes the previous cluster
read-only. When a cluster becomes writable again, the TTLs of all leases and
sessions are reset.`,
		Example: `  holdfast read-only on
  holdfast read-only off`,
	}
	cmd.AddCommand(newReadOnlyChange(true, "on", "Reject writes from clients"))
	off := newReadOnlyChange(false, "off", "Accept writes from clients")
	off.Long = `Accept writes from clients again. After a failover, the previous cluster rejects
this command while a successor cluster is reachable, to prevent split-brain. An
unreachable successor cluster is made read-only when it becomes reachable again.`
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
			var before admintypes.Status
			if !on {
				before, _ = members.Status(cmd.Context()) // only for the warning; the member decides
			}
			if _, err := members.SetReadOnly(cmd.Context(), change); err != nil {
				if cmd.Context().Err() != nil {
					return cmdutil.WithHint(errors.New("interrupted before the cluster responded"), "the request may have been applied; run `holdfast status` to see whether the cluster is read-only")
				}
				return err
			}
			if r := before.ReadOnly; r != nil && r.Successor != "" {
				warnOfSuccessor(cmd.ErrOrStderr(), r.Successor, change.Force)
			}
			done := "the cluster accepts writes"
			var s admintypes.Status
			if on {
				done = "the cluster is read-only; run holdfast read-only off to accept writes again"
			} else if s, err = members.Status(cmd.Context()); err == nil && len(s.AlarmDetails) > 0 {
				done = "the cluster is no longer read-only, but an alarm blocks writes: see `holdfast status`"
			}
			return cmdutil.PrintResult(cmd, map[string]bool{"readOnly": on, "alarm": len(s.AlarmDetails) > 0}, "%s\n", done)
		},
	}
	cmdutil.AddResultFlag(cmd)
	t.AddFlags(cmd)
	t.AddUserFlag(cmd)
	if !on {
		cmd.Flags().BoolVar(&change.Force, "force", false, "enable writes even if the successor cluster is writable")
	}
	return cmd
}

// warnOfSuccessor explains the consequences of accepting writes again after a failover.
func warnOfSuccessor(w io.Writer, successor string, force bool) {
	next := "If that cluster returns, it may accept writes until this cluster makes it read-only"
	if force {
		next = "Both clusters may accept writes"
	}
	fmt.Fprintf(w, "warning: if the failover to %s completed, this cluster lacks that cluster's writes, so repeat its revocations here. %s. "+
		"To make a promoted host a standby again, run `holdfast standby abandon` there\n", cmdutil.Printable(successor), next)
}

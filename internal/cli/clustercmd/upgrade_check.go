package clustercmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/problem"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

func newUpgradeCheck() *cobra.Command {
	var t cmdutil.Target
	var wait time.Duration
	var packaged bool
	cmd := &cobra.Command{
		Use: "check", Short: "Check that this member can restart without losing quorum", Args: cobra.NoArgs,
		Long: `Check that the cluster will keep quorum while one member restarts during a
rolling upgrade. The command exits with status 1 if another member is
unreachable, disconnected or behind, and the cluster cannot tolerate one more
failure. A cluster of one or two members is always unavailable during a restart;
this expected downtime does not fail the check.

The command also exits with status 1 if the member that answers could not open
its data directory again, because its key provider is unavailable or its key
encryption key (KEK) is missing or wrong. Run the command on the host of the
member that you want to restart.

With --service, the command checks the member or standby of holdfast.service,
and opens its keyring with the unit's current files. The packages run that check
before they restart the service with a new version.

With --wait, the command waits for unreachable members, which may be restarting
too, and for the key provider.`,
		Example: "  holdfast upgrade check --wait 1m && systemctl restart holdfast",
		RunE: func(cmd *cobra.Command, _ []string) error {
			var err error
			await := func(check func(context.Context) error) error {
				return awaitSafeRestart(cmd.Context(), wait, time.Second, check)
			}
			if packaged {
				cmdutil.WarnUnused(cmd, "with --service")
				err = WithService(cmd, nil, func(p *Service) error { return await(p.CheckRestart) })
			} else {
				members, clientErr := t.Client()
				if clientErr != nil {
					return clientErr
				}
				var s admintypes.Status
				if err = await(func(ctx context.Context) error { return checkMember(ctx, members, &s) }); err == nil {
					fmt.Fprintf(cmd.ErrOrStderr(), "member %s of cluster %s can restart\n", cmdutil.Printable(s.Name), cmdutil.Printable(s.Cluster))
				}
			}
			result := map[string]any{"safe": err == nil}
			if err != nil {
				result["reason"] = err.Error()
			}
			return cmp.Or(err, cmdutil.PrintIfJSON(cmd, result))
		},
	}
	cmdutil.AddResultFlag(cmd)
	t.AddFlags(cmd)
	t.AddUserFlag(cmd)
	cmdutil.DurationVar(cmd.Flags(), &wait, "wait", 0, "how long to wait for unreachable members and key providers")
	cmd.Flags().BoolVar(&packaged, "service", false, "check the member or standby of holdfast.service (requires root)")
	return cmd
}

// checkMember returns an error if the member that answers must not be restarted. It stores that
// member's status in s.
func checkMember(ctx context.Context, members *adminclient.Client, s *admintypes.Status) (err error) {
	if *s, err = members.Status(ctx); err != nil {
		return err
	}
	if checked, err := CheckServiceKey(ctx, s.Sealing.Fingerprint); checked {
		return cmp.Or(err, checkQuorum(s))
	}
	// Have the member test its KEK now. If it declines, the periodic test counts.
	if keys, err := api.Seal.Call(ctx, members, admintypes.SealRequest{Op: admintypes.SealStatus, Member: s.Member}); err == nil {
		s.RestartBlocker = admintypes.RestartBlocker(keys)
	}
	return checkSafeRestart(s)
}

// awaitSafeRestart calls check at intervals of pause until it succeeds. If limit elapses first,
// awaitSafeRestart returns the last error.
func awaitSafeRestart(ctx context.Context, limit, pause time.Duration, check func(context.Context) error) error {
	end := time.After(limit)
	for {
		err := check(ctx)
		if err == nil {
			return nil
		}
		select {
		case <-end:
			return err
		case <-ctx.Done():
			return err
		case <-time.After(pause):
		}
	}
}

// checkSafeRestart returns an error if the member could not open its keyring again, or if restarting
// one member would break quorum only because other members are unreachable or impaired.
func checkSafeRestart(s *admintypes.Status) error {
	if b := s.RestartBlocker; b != nil {
		return cmdutil.WithHint(fmt.Errorf("member %s must not be restarted: %s", cmdutil.Printable(s.Name), cmdutil.Printable(b.What)), cmdutil.Printable(b.Remedy))
	}
	for _, n := range s.Needs { // a new image replaces the containers of all members
		if n.Reason == problem.KEKEphemeral.Reason {
			return cmdutil.WithHint(fmt.Errorf("an upgrade could lose a key: %s", cmdutil.Printable(n.What)), cmdutil.Printable(n.Remedy))
		}
	}
	return checkQuorum(s)
}

// checkImpairedQuorum decides for a cluster that tolerates no failure because running members are
// disconnected or behind. The only member that is behind may restart, because that can be the cure,
// but only if no link is broken: it may be the one member that connects the others.
func checkImpairedQuorum(s *admintypes.Status) error {
	needed := slices.ContainsFunc(s.Members, func(m admintypes.StatusMember) bool {
		return !m.Learner && (!m.Answers || m.Behind != (m.ID == s.Member))
	})
	cut := slices.ContainsFunc(s.Needs, func(n admintypes.StatusNeed) bool { return n.Reason == problem.MembersDisconnected.Reason })
	if !needed && !cut {
		return nil
	}
	return cmdutil.WithHint(errors.New("some voting members are disconnected or behind: restarting a member could stop writes"),
		"solve the problems that `holdfast status` lists first")
}

func checkQuorum(s *admintypes.Status) error {
	q := s.Quorum
	if s.Learner || q.Voters < 3 || q.CanLose != 0 {
		return nil // this includes a cluster that has already lost quorum
	}
	if q.Answer != q.Needed {
		return checkImpairedQuorum(s)
	}
	return cmdutil.WithHint(fmt.Errorf("%d of %d voting members are reachable and quorum requires %d: restarting a member would stop writes", q.Answer, q.Voters, q.Needed),
		"restore the unreachable members first; run `holdfast status` to list them")
}

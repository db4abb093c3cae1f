package clustercmd

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/server/node"
)

func newUpgradeCheck() *cobra.Command {
	var t cmdutil.Target
	var wait time.Duration
	cmd := &cobra.Command{
		Use: "check", Short: "Check that the cluster keeps its quorum while one member is restarted", Args: cobra.NoArgs,
		Long: `Check that the cluster keeps its quorum while one of its members is restarted. The exit code is 1 if another member does not answer
and the cluster cannot lose one more. A cluster of one or two members always pauses while one of them is restarted: that is no reason to
refuse.

The packages ask this before they restart a member with its new version. With --wait the command waits for the members that do not answer:
they may be starting again themselves.`,
		Example: "  holdfast upgrade check --wait 1m && systemctl restart holdfast",
		RunE: func(cmd *cobra.Command, _ []string) error {
			members, err := t.Client()
			if err != nil {
				return err
			}
			err = awaitSpare(cmd.Context(), wait, time.Second, func(ctx context.Context) (node.Status, error) {
				var s node.Status
				return s, members.Status(ctx, &s)
			})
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
	cmdutil.DurationVar(cmd.Flags(), &wait, "wait", 0, "how long to wait for members that do not answer")
	return cmd
}

// awaitSpare asks for the status, again after each pause, until the cluster can do without one member. After limit it returns the last reason
// why it cannot.
func awaitSpare(ctx context.Context, limit, pause time.Duration, ask func(context.Context) (node.Status, error)) error {
	end := time.After(limit)
	for {
		s, err := ask(ctx)
		if err == nil {
			err = spare(&s)
		}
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

// spare returns an error if a restart of one member would end the quorum although other members could prevent that.
func spare(s *node.Status) error {
	q := s.Quorum
	if s.Learner || q.Answer == q.Voters || q.Answer != q.Needed {
		return nil // without a quorum there is nothing to lose
	}
	return cmdutil.WithHint(fmt.Errorf("%d of %d voting members answer, and %d are needed: without one more, writes would stop", q.Answer, q.Voters, q.Needed),
		"first bring back the members that do not answer: `holdfast status` names them")
}

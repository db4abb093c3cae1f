package pkicmd

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

const secretPath = "cluster-secret"

func newRotateSecret() *cobra.Command {
	var t authorityTarget
	cmd := &cobra.Command{
		Use: "secret", Short: "Replace the secret under which the cluster's keys are sealed", Args: cobra.NoArgs,
		Long: `Replace the cluster secret. The keys of authorities and API servers, encryption configurations, the gossip key and credentials for backups are
sealed under it in the replicated state, and each member has it.

Members tell each other the new one over their own connections, then everything is sealed anew. That takes seconds. A member that is off gets it
when it is back. Members keep the former one, which opens older backups.

After a member was lost to somebody, this is the first step: he had the secret and the keys too, so replace these as well, with "holdfast rotate --all".`,
		Example: "  holdfast rotate secret",
		RunE: func(cmd *cobra.Command, _ []string) error {
			var s admintypes.SecretRotation
			if err := cmdutil.Call(cmd.Context(), &t.Target, secretPath, struct{}{}, &s); err != nil {
				return err
			}
			if err := settleSecret(cmd.Context(), &t.Target, &s); err != nil {
				return err
			}
			if t.output == "json" {
				return cmdutil.PrintJSON(cmd.OutOrStdout(), s)
			}
			printSecret(cmd.OutOrStdout(), &s)
			return nil
		},
	}
	t.flags(cmd)
	return cmd
}

// settleSecret waits until everything is sealed under the new secret, for settleTime at most.
func settleSecret(ctx context.Context, t *cmdutil.Target, s *admintypes.SecretRotation) error {
	tick := time.NewTicker(500 * time.Millisecond)
	defer tick.Stop()
	late := time.After(settleTime)
	for !s.Done {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-late:
			return nil
		case <-tick.C:
		}
		if err := cmdutil.Call(ctx, t, secretPath, nil, s); err != nil {
			return err
		}
	}
	return nil
}

func printSecretStatus(ctx context.Context, t *cmdutil.Target, w io.Writer) error {
	var s admintypes.SecretRotation
	if err := cmdutil.Call(ctx, t, secretPath, nil, &s); err != nil {
		return err
	}
	fmt.Fprintln(w)
	printSecret(w, &s)
	return nil
}

func printSecret(w io.Writer, s *admintypes.SecretRotation) {
	if s.Since == nil {
		fmt.Fprintln(w, "the cluster secret has never been replaced; do it with `holdfast rotate secret`")
		return
	}
	since := s.Since.Local().Format("2006-01-02 15:04")
	if s.Done {
		fmt.Fprintf(w, "the cluster secret is that of %s; nothing in the present state is sealed under a former one\n", since)
	} else {
		fmt.Fprintf(w, "the cluster secret was replaced at %s; not everything is sealed anew yet, and the log of the leader says what that waits for\n", since)
	}
	if len(s.Away) > 0 {
		fmt.Fprintf(w, "members that do not answer get the new one when they are back: %s\n", strings.Join(s.Away, ", "))
	}
}

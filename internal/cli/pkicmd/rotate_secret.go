package pkicmd

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

func newRotateSecret() *cobra.Command {
	var t authorityTarget
	cmd := &cobra.Command{
		Use: "secret", Short: "Rotate the secret that encrypts the cluster's keys", Args: cobra.NoArgs,
		Long: `Rotate the cluster secret. The secret is shared by all members and encrypts the
following replicated data: the CA keys, the KMS keys for API servers, encryption
configurations, the gossip key and backup credentials.

Members exchange the new secret over their peer connections, and then re-encrypt
the data. The rotation completes within seconds. An unavailable member receives
the new secret when it reconnects. Members keep the previous secret to decrypt
older backups.

If a member was compromised, rotate the secret first. The keys that the secret
encrypts must also be considered compromised. Rotate these keys with
"holdfast rotate --all".`,
		Example: "  holdfast rotate secret",
		RunE: func(cmd *cobra.Command, _ []string) error {
			s, err := api.RotateSecret.Call(cmd.Context(), &t.Target, api.Empty{})
			if err != nil {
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

// settleSecret waits up to settleTime for everything to be re-encrypted with the new secret.
func settleSecret(ctx context.Context, t *cmdutil.Target, s *admintypes.SecretRotation) error {
	waiting, cancel := context.WithTimeout(ctx, settleTime)
	defer cancel()
	for !s.Done {
		if !wait.For(waiting, 500*time.Millisecond) {
			return ctx.Err()
		}
		now, err := api.SecretRotation.Call(ctx, t, api.None{})
		if err != nil {
			return err
		}
		*s = now
	}
	return nil
}

func printSecretStatus(ctx context.Context, t *cmdutil.Target, w io.Writer) error {
	s, err := api.SecretRotation.Call(ctx, t, api.None{})
	if err != nil {
		return err
	}
	fmt.Fprintln(w)
	printSecret(w, &s)
	return nil
}

func printSecret(w io.Writer, s *admintypes.SecretRotation) {
	if s.Since == nil {
		fmt.Fprintln(w, "the cluster secret has never been rotated; to rotate it, run `holdfast rotate secret`")
		return
	}
	since := s.Since.Local().Format("2006-01-02 15:04 MST")
	if s.Done {
		fmt.Fprintf(w, "the cluster secret was rotated at %s; nothing in the current state is encrypted with a previous secret\n", since)
	} else {
		fmt.Fprintf(w, "the cluster secret was rotated at %s; re-encryption is not complete, and the leader's log shows what it is waiting for\n", since)
	}
	if len(s.Away) > 0 {
		fmt.Fprintf(w, "these unreachable members receive the new secret when they return: %s\n", strings.Join(s.Away, ", "))
	}
}

package clustercmd

import (
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/shell"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/security/certs"
)

// NewToken returns the command `holdfast token`.
func NewToken() *cobra.Command {
	cmd := &cobra.Command{
		Use: "token", Short: "Create and list join tokens for new members",
		Example: "  holdfast token create > token",
	}
	var t cmdutil.Target
	var ttl time.Duration
	create := &cobra.Command{
		Use:   "create",
		Short: "Create a join token",
		Long: `Create a join token. The token pins the cluster's root certificate and contains
a single-use secret that admits one member. The cluster stores only a hash of
the secret. Copy the token to the new host securely, as a file.

If the new host is already running an unused member, add that member to the
cluster with "holdfast join --token-file FILE".

The server also accepts --join TOKEN, but command-line arguments are visible to
other users on the host.

If a member is unreachable, a host that joins with the same name or address
replaces that member permanently. This command warns about each unreachable
member. The member name defaults to the hostname and can be set with --name.`,
		Args: cobra.NoArgs,
		Example: `  holdfast token create --ttl 12h > token

  # On the new host:
  holdfast server --join-file token`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if ttl < time.Second {
				return cmdutil.UsageError(fmt.Errorf("--ttl %s: must be at least 1s", ttl))
			}
			if err := cmdutil.MakePrivate(cmd.OutOrStdout()); err != nil {
				return err
			}

			answer, err := api.CreateJoinToken.Call(cmd.Context(), &t, admintypes.TokenRequest{TTL: int64(ttl / time.Second)})
			if err != nil {
				return err
			}
			text := answer.Token + "\n"
			if cmdutil.WantsJSON(cmd) {
				var err error
				if text, err = cmdutil.JSONText(answer); err != nil {
					return err
				}
			}
			if err := cmdutil.PrintCredential(cmd.Context(), cmd.OutOrStdout(), "join token", text); err != nil {
				return err
			}
			fmt.Fprintf(cmd.ErrOrStderr(), "the token admits one member until %s\nsave it to a file on the new host and run: holdfast server --join-file FILE\nif that host already runs an unused member: holdfast join --token-file FILE\n", answer.Expires.Local().Format(time.RFC1123))
			if token, err := certs.ParseToken(answer.Token); err == nil && allLoopback(token.Endpoints) {
				fmt.Fprintf(cmd.ErrOrStderr(), "the token points to %s, which other hosts cannot reach. To add other hosts, restart this member with --advertise-host NAME and create a new token\n", strings.Join(token.Endpoints, ", "))
			}
			for _, id := range slices.Sorted(maps.Keys(answer.Silent)) {
				name := shell.Quote(answer.Silent[id])
				fmt.Fprintf(cmd.ErrOrStderr(), "CAUTION: %s (%s) is unreachable. A host that joins with this token and has the same name or address replaces that member permanently. "+
					"To replace it, start the new member with --name %s; otherwise, use a different --name\n", name, id, name)
			}
			return nil
		},
	}
	cmdutil.AddResultFlag(create)
	t.AddFlags(create)
	cmdutil.DurationVar(create.Flags(), &ttl, "ttl", time.Hour, "lifetime of the token, such as 12h or 7d (at most 30d)")
	cmd.AddCommand(create)
	cmdutil.Suggest(cmd, "revoke delete remove rm", "credential revoke ID")
	cmdutil.Suggest(cmd, "show get", "token list")
	cmdutil.Suggest(cmd, "new add generate", "token create")
	return cmd
}

// allLoopback reports whether all endpoints are loopback addresses. Each endpoint has the form
// HOST:PORT.
func allLoopback(endpoints []string) bool {
	return !slices.ContainsFunc(endpoints, func(e string) bool {
		host, _, err := net.SplitHostPort(e)
		return err != nil || host != "localhost" && !net.ParseIP(host).IsLoopback()
	})
}

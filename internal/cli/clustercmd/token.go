package clustercmd

import (
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/security/certs"
)

// NewToken returns the command `holdfast token`.
func NewToken() *cobra.Command {
	cmd := &cobra.Command{
		Use: "token", Short: "Create join tokens for new members",
		Example: "  holdfast token create > token",
	}
	var t cmdutil.Target
	var ttl time.Duration
	create := &cobra.Command{
		Use:   "create",
		Short: "Create a join token",
		Long: `Create a join token. It pins the cluster's root certificate and contains a secret that admits one member, once. The cluster
stores only its hash. Copy it to the other host in a secure way, as a file.

A member that runs already, and that nobody has used, joins with "holdfast join --token-file token".

--join TOKEN works too, but other users of that host can see arguments.

If a member does not answer, a host that joins with the token under its name or its address takes its place for good. The command then names
that member. A host has the name of its machine unless --name gives it another one.`,
		Args: cobra.NoArgs,
		Example: `  holdfast token create --ttl 12h > token

  # On the new host:
  holdfast server --join-file token`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if ttl < time.Second {
				return cmdutil.UsageError(fmt.Errorf("--ttl %s: at least a second", ttl))
			}
			var answer admintypes.TokenAnswer
			if err := cmdutil.Call(cmd.Context(), &t, "tokens", map[string]int64{"ttl": int64(ttl / time.Second)}, &answer); err != nil {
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
			fmt.Fprintf(cmd.ErrOrStderr(), "admits one member until %s; on that host: holdfast server --join-file FILE with the line above; if a member runs there that nobody has used: holdfast join --token-file FILE\n", answer.Expires.Local().Format(time.RFC1123))
			if token, err := certs.ParseToken(answer.Token); err == nil && onlyHere(token.Endpoints) {
				fmt.Fprintf(cmd.ErrOrStderr(), "it leads to %s, which other hosts do not reach: for them start this member with --advertise-host NAME first, and make another token then\n", strings.Join(token.Endpoints, ", "))
			}
			for _, id := range slices.Sorted(maps.Keys(answer.Silent)) {
				name := cmdutil.ShellQuote(answer.Silent[id])
				fmt.Fprintf(cmd.ErrOrStderr(), "CAUTION: %s (%s) does not answer. A host that joins with this token under that name, or at that address, takes its place for good. "+
					"Start it with --name %s if you want that, with another --name if not\n", name, id, name)
			}
			return nil
		},
	}
	cmdutil.AddResultFlag(create)
	t.AddFlags(create)
	cmdutil.DurationVar(create.Flags(), &ttl, "ttl", time.Hour, "how long the token is valid, such as 12h or 7d, at most 30d")
	cmd.AddCommand(create)
	return cmd
}

// onlyHere reports whether all endpoints, each HOST:PORT, are on loopback.
func onlyHere(endpoints []string) bool {
	return !slices.ContainsFunc(endpoints, func(e string) bool {
		host, _, err := net.SplitHostPort(e)
		return err != nil || host != "localhost" && !net.ParseIP(host).IsLoopback()
	})
}

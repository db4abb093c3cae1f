package clustercmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

// NewJoin returns the command `holdfast join`.
func NewJoin() *cobra.Command {
	var t cmdutil.Target
	var file string
	cmd := &cobra.Command{
		Use:   "join [TOKEN]",
		Short: "Move a running, unused member into another cluster",
		Long: `Move the running member on this host into another cluster. Use this command when
a member that was started by a package or systemd unit has bootstrapped its own
cluster, and that cluster is still unused. The member's startup flags do not
need to be changed.

You can also pass the token in HOLDFAST_JOIN or as an argument. Command-line
arguments are visible to other users on the host.

The member first checks that its own cluster is empty and that the target
cluster accepts the join request. If either check fails, the command returns an
error without making changes. Otherwise, the member restarts in-process and
joins the target cluster. The member keeps its key encryption key (KEK), its
recovery codes and its audit log. The client context switches to the new
cluster.`,
		Args: cobra.MaximumNArgs(1),
		Example: `  # On a member of the cluster to join:
  holdfast token create > token

  # On this host:
  holdfast join --token-file token`,
		RunE: func(cmd *cobra.Command, args []string) error {
			token, err := joinToken(file, args, cmd.InOrStdin())
			if err != nil {
				return err
			}
			members, err := t.Client()
			if err != nil {
				return err
			}
			joined, err := members.JoinCluster(cmd.Context(), token)
			if err != nil {
				return err
			}
			given := t.WithEnvironment()
			remote := given.Endpoints != "" || given.CertFile != ""
			if joined.Existing {
				if !remote { // the first run may have failed while it waited
					if err := awaitJoined(cmd.Context(), io.Discard, joined); err != nil {
						return err
					}
				}
				return cmdutil.PrintResult(cmd, joined, "this host has already joined cluster %s with this token; nothing was changed\n", joined.Cluster)
			}
			fmt.Fprintf(cmd.ErrOrStderr(), "cluster %s has admitted this host as member %s; the member is restarting\n", joined.Cluster, joined.Member)
			if remote {
				fmt.Fprintln(cmd.ErrOrStderr(), "check the member's log to see when it is ready")
				return cmdutil.PrintIfJSON(cmd, joined)
			}
			if err := awaitJoined(cmd.Context(), cmdutil.Notes(cmd), joined); err != nil {
				return err
			}
			return cmdutil.PrintIfJSON(cmd, joined)
		},
	}
	cmdutil.AddResultFlag(cmd)
	t.AddFlags(cmd)
	cmd.Flags().StringVar(&file, "token-file", "", "file containing the join token, or - for standard input")
	return cmd
}

// joinToken reads the join token from file, from the argument or from HOLDFAST_JOIN.
func joinToken(file string, args []string, stdin io.Reader) (string, error) {
	text, from := "", ""
	switch {
	case file != "" && len(args) > 0:
		return "", cmdutil.UsageError(fmt.Errorf("specify either --token-file or a token argument, not both"))
	case file != "":
		data, err := cmdutil.ReadText(stdin, file, userfile.MaxSecret)
		if err != nil {
			return "", fmt.Errorf("--token-file: %w", err)
		}
		if text, from = string(data), file; file == "-" {
			from = cmdutil.StandardInput
		}
	case len(args) > 0:
		text, from = args[0], "the token"
	default:
		text, from = os.Getenv("HOLDFAST_JOIN"), "HOLDFAST_JOIN"
		if text == "" {
			return "", cmdutil.UsageError(fmt.Errorf("there is no join token: use --token-file FILE (to get a token, run `holdfast token create` on a member of the other cluster)"))
		}
	}
	if text = userfile.Trim(text); text == "" {
		return "", fmt.Errorf("there is no join token: %s is empty", from)
	}
	return text, nil
}

// joinTimeout is how long to wait for a member to become ready in its new cluster. The member
// aborts the join after one minute if it is unreachable from the other members.
const joinTimeout = 90 * time.Second

// awaitJoined waits until the member is ready in its new cluster.
func awaitJoined(ctx context.Context, out io.Writer, joined admintypes.JoinedAnswer) error {
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	var last error
	for {
		s, err := joinedStatus(ctx, joined)
		if err == nil {
			_, err = fmt.Fprintf(out, "this host is a member of cluster %s, which now has %d members; %s\n", s.Cluster, len(s.Members), s.Quorum.Text)
			return err
		}
		if ctx.Err() == nil {
			last = err
		}
		if !wait.For(ctx, 200*time.Millisecond) {
			return cmdutil.WithHint(fmt.Errorf("the member has joined the cluster but is not ready yet: %w", cmp.Or(last, ctx.Err())),
				"check the member's log, and make sure that the other members can reach this host on its peer port (2380). The member continues automatically when the port is reachable, or at the next start")
		}
	}
}

// joinedStatus returns the status of the new cluster. An error is returned until the member has
// written a context for the new cluster and serves clients as a voter.
func joinedStatus(ctx context.Context, joined admintypes.JoinedAnswer) (*admintypes.Status, error) {
	c, err := cmdutil.CurrentContext(joined.Cluster)
	if err != nil {
		if service, none := cmdutil.CurrentContext(""); none == nil && service.Name == "" { // its socket stays the same
			c, err = service, nil
		}
	}
	if err != nil {
		return nil, fmt.Errorf("there is no client context for cluster %s yet", joined.Cluster)
	}
	s, err := adminclient.New(cmdutil.ClientOptions(c)).Status(ctx)
	if err != nil {
		return nil, err
	}
	if !s.Serves(joined.Member) {
		return nil, fmt.Errorf("the member has not caught up yet")
	}
	return &s, nil
}

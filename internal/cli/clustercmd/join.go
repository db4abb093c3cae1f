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
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/server/node"
)

// NewJoin returns the command `holdfast join`.
func NewJoin() *cobra.Command {
	var t cmdutil.Target
	var file string
	cmd := &cobra.Command{
		Use:   "join [TOKEN]",
		Short: "Move a running, unused member into another cluster",
		Long: `Have the running member of this host join another cluster. That is for members that a package or a unit has started: each has
founded a cluster of its own, which nobody has used. The command line of the member stays as it is.

The token can also be in HOLDFAST_JOIN or an argument, but other users of the host can see arguments.

The member first makes sure that its own cluster holds nothing and that the other one admits it. Otherwise the command says why, and
nothing has changed. Then the member is started again, in the same process, as one of the other cluster. Its sealing key, its recovery
codes and its audit record stay. The client context leads to the joined cluster.`,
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
			joined, err := members.GoOver(cmd.Context(), token)
			if err != nil {
				return err
			}
			fmt.Fprintf(cmd.ErrOrStderr(), "cluster %s has admitted this host as member %s; the member is started again for that\n", joined.Cluster, joined.Member)
			if t.Endpoints != "" || t.CertFile != "" {
				fmt.Fprintln(cmd.ErrOrStderr(), "its log says when it serves")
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
	cmd.Flags().StringVar(&file, "token-file", "", "file with the join token; - for standard input")
	return cmd
}

// joinToken returns the token from where the user has put it.
func joinToken(file string, args []string, stdin io.Reader) (string, error) {
	text, from := "", ""
	switch {
	case file != "" && len(args) > 0:
		return "", cmdutil.UsageError(fmt.Errorf("--token-file and a token: give one of them"))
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
			return "", cmdutil.UsageError(fmt.Errorf("there is no join token: give --token-file FILE (`holdfast token create` on a member of the other cluster prints a token)"))
		}
	}
	if text = userfile.Trim(text); text == "" {
		return "", fmt.Errorf("there is no join token: %s is empty", from)
	}
	return text, nil
}

// joinedLimit is how long a member may take to serve in its new cluster. It gives up by itself after a minute if no other member reaches it.
const joinedLimit = 90 * time.Second

// awaitJoined waits until the member serves as one of its new cluster.
func awaitJoined(ctx context.Context, out io.Writer, joined admintypes.JoinedAnswer) error {
	ctx, cancel := context.WithTimeout(ctx, joinedLimit)
	defer cancel()
	var last error
	for {
		s, err := joinedStatus(ctx, joined)
		if err == nil {
			_, err = fmt.Fprintf(out, "this host is a member of cluster %s, which has %d now; %s\n", s.Cluster, len(s.Members), s.Quorum.Text)
			return err
		}
		if ctx.Err() == nil {
			last = err
		}
		select {
		case <-ctx.Done():
			return cmdutil.WithHint(fmt.Errorf("the member has joined, but does not serve there yet: %w", cmp.Or(last, ctx.Err())),
				"its log says why. The members of the other cluster have to reach this host at its peer port (2380); it goes on by itself when they do, or at its next start")
		case <-time.After(200 * time.Millisecond):
		}
	}
}

// joinedStatus returns the status of the new cluster, once the member has written a context for it and votes there.
func joinedStatus(ctx context.Context, joined admintypes.JoinedAnswer) (*node.Status, error) {
	c, err := cmdutil.CurrentContext(joined.Cluster)
	if err != nil {
		return nil, fmt.Errorf("there is no client context for cluster %s yet", joined.Cluster)
	}
	var s node.Status
	if err := adminclient.New(cmdutil.ClientOptions(c)).Status(ctx, &s); err != nil {
		return nil, err
	}
	for _, m := range s.Members {
		if m.ID == joined.Member && !m.Learner && m.Name != "" {
			return &s, nil
		}
	}
	return nil, fmt.Errorf("it has not caught up yet")
}

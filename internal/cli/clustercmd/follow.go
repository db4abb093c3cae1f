package clustercmd

import (
	"context"
	"errors"
	"path/filepath"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/server/gctune"
	"holdfast.dev/holdfast/internal/server/logs"
	"holdfast.dev/holdfast/internal/server/node"
	"holdfast.dev/holdfast/internal/server/standby"
)

// standbyFlags are the flags that `holdfast follow` has in addition to a member's.
type standbyFlags struct {
	cmdutil.Target
	replace, service bool
}

// NewFollow returns the command `holdfast follow`.
func NewFollow() *cobra.Command {
	cmd := newStandbyRun()
	cmd.AddCommand(newFollowStatus(), newTakeOver(), newReseed(), newSalvage(), newForgetStandby())
	cmdutil.Suggest(cmd, "promote failover fail-over", "follow take-over")
	return cmd
}

func newStandbyRun() *cobra.Command {
	c := config.Server()
	var f serverFlags
	var t standbyFlags
	cmd := &cobra.Command{
		Use:   "follow",
		Short: "Run a standby that replicates a cluster for failover",
		Long: `Run a standby for failover. It copies a cluster of "holdfast server" over mutual
TLS and then receives every write, usually within a second. The copy is
encrypted at rest with a key of this host. The standby is not a member: the
cluster neither waits for it nor counts it.

The standby needs an admin certificate of the cluster, and the flags of the
member that it becomes after "holdfast follow take-over". The same command line
then starts that member.

To fail back, stop the former members and run this command with --replace on
each of their hosts. It sets the member's data aside and follows the cluster
that took over. After a take-over on one of these hosts, the others join it.`,
		Args: cobra.NoArgs,
		Example: `  # On a member's host, issue a certificate and copy it to the standby's host.
  holdfast ca issue admin --name standby --out standby

  holdfast follow --endpoints https://a:2379 --data-dir standby.data \
      --cacert standby/ca.pem \
      --client-cert standby/cert.pem --client-key standby/key.pem

  # As root on a host with the package. Other commands then need no --data-dir.
  holdfast follow --service --replace --endpoints https://a:2379 \
      --cacert standby/ca.pem \
      --client-cert standby/cert.pem --client-key standby/key.pem`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if t.service {
				return followService(cmd, &t.Target, t.replace)
			}
			return runFollow(cmd, c, &f, &t)
		},
	}
	f.define(cmd.Flags(), c)
	hideStartFlags(cmd)
	t.AddFlags(cmd)
	cmd.Flags().BoolVar(&t.replace, "replace", false, "set a former member's data directory aside and follow the cluster that took over")
	cmd.Flags().BoolVar(&t.service, "service", false, "as root: copy the cluster, have holdfast.service continue as its standby, and exit")
	return cmd
}

// hideStartFlags hides the flags that matter only for the start of an existing or joining member.
func hideStartFlags(cmd *cobra.Command) {
	for _, name := range []string{"join", "join-file", "peers", "force-new-cluster", "skip-entry"} {
		cmd.Flags().Lookup(name).Hidden = true
	}
}

func runFollow(cmd *cobra.Command, c *config.Config, f *serverFlags, t *standbyFlags) error {
	final, log, err := f.begin(cmd, c)
	if err != nil || log == nil {
		return err
	}
	from, unknown := followedCluster(&t.Target)
	if errors.Is(unknown, cmdutil.ErrUsage) {
		return errors.Join(unknown, log.Close())
	}
	if t.Endpoints == "" && t.Context == "" && t.CertFile == "" {
		if held, _ := node.HoldsStandby(final.DataDir); held {
			from = nil // the current context may be that of another cluster
		}
	} else if unknown != nil {
		log.Warn("the cluster to follow is not described in full; an existing standby follows the same cluster as before", "error", unknown)
	}
	err = runStandby(cmd.Context(), final, log, from, t.replace)
	if errors.Is(err, node.ErrNoStandby) && unknown != nil {
		err = unknown
	}
	return errors.Join(err, log.Close())
}

// runStandby runs the standby in the data directory, and then the member that it becomes.
func runStandby(ctx context.Context, c *config.Config, log *logs.Log, from *node.Former, replace bool) error {
	env := node.System(log.Logger)
	m, err := standby.Run(ctx, standby.Options{Config: c, Env: env, From: from, Replace: replace}, func() { cmdutil.NotifySystemd("READY=1") })
	if err != nil || m == nil {
		return err
	}
	if m.Node != nil {
		stop := gctune.Pace()
		err := AwaitMember(ctx, m.Node, env.Log)
		if stop(); !errors.Is(err, node.ErrStartAgain) {
			return err
		}
	}
	if m.Join != "" {
		c.Join, c.JoinFile = m.Join, ""
	}
	return serve(ctx, c, env)
}

var errNoCluster = cmdutil.WithHint(errors.New("a standby needs the addresses of a cluster, its CA and an admin's certificate: --endpoints, --cacert, --cert and --key"),
	"`holdfast ca issue admin --name standby --out standby` writes the three files, on a member's host: carry them here")

// followedCluster returns the cluster that the flags and the context lead to.
func followedCluster(t *cmdutil.Target) (*node.Former, error) {
	c, err := t.Resolve()
	switch {
	case errors.Is(err, cmdutil.ErrUsage), err != nil && t.Context != "":
		return nil, err
	case err != nil, len(c.Endpoints) == 0, c.CertFile == "":
		return nil, errNoCluster
	}
	from := &node.Former{Endpoints: c.Endpoints}
	for _, file := range []struct {
		to   *string
		from string
	}{{&from.CAFile, c.CAFile}, {&from.CertFile, c.CertFile}, {&from.KeyFile, c.KeyFile}} {
		if file.from != "" {
			if *file.to, err = filepath.Abs(file.from); err != nil {
				return nil, err
			}
		}
	}
	return from, nil
}

func newForgetStandby() *cobra.Command {
	var t cmdutil.Target
	cmd := &cobra.Command{
		Use: "forget NAME", Short: "Tell the cluster that a standby is gone for good", Args: cobra.ExactArgs(1),
		Long: `Tell the cluster that the standby NAME is gone for good: "holdfast status" does not ask for it any more. A standby that follows is noted
again. Revoke its certificate too, if nobody is to use it: holdfast ca revoke.

On a cluster that has taken over, "holdfast follow forget former" says that the former cluster never comes back.`,
		Example: "  holdfast follow forget site-b",
		RunE: func(cmd *cobra.Command, args []string) error {
			members, err := t.Client()
			if err != nil {
				return err
			}
			if err := members.ForgetStandby(cmd.Context(), args[0]); err != nil {
				return err
			}
			return cmdutil.PrintResult(cmd, map[string]string{"forgotten": args[0]}, "%s is forgotten\n", args[0])
		},
	}
	cmdutil.AddResultFlag(cmd)
	t.AddFlags(cmd)
	return cmd
}

package clustercmd

import (
	"context"
	"errors"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/contexts"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/failover"
	"holdfast.dev/holdfast/internal/server/gctune"
	"holdfast.dev/holdfast/internal/server/logs"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/server/standby"
)

// standbyFlags holds the flags that `holdfast standby run` accepts in addition to the server flags.
type standbyFlags struct {
	cmdutil.Target
	replace, service bool
}

func newStandbyRun() *cobra.Command {
	c := config.Server()
	var f serverFlags
	var t standbyFlags
	cmd := &cobra.Command{
		Use:   "run",
		Short: "Run a standby that replicates a cluster for failover",
		Long: `Run a standby for failover. The standby copies a "holdfast server" cluster over
mutual TLS and then receives every write, usually within a second. The copy is
encrypted at rest with a key that is local to this host. Replication is
asynchronous. The standby is not a member, so it does not count toward quorum.

The standby requires a certificate with the role standby or admin. Also specify
the server flags to use after "holdfast standby promote" promotes the standby
to a member. After a failover, the same command line starts the promoted member.
To undo a failover, use "holdfast standby abandon".

To fail back, stop the members of the previous cluster and run this command with
--replace on each member's host. The command renames the existing data directory
and starts replicating from the new cluster. When you then promote one of these
standbys, the other standbys join the promoted member.`,
		Args: cobra.NoArgs,
		Example: `  # On a member's host, issue a certificate and copy it to the standby's host.
  holdfast cert issue admin --name standby --out standby

  holdfast standby run --endpoints https://a:2379 --data-dir standby.data \
      --cacert standby/ca.pem \
      --client-cert standby/cert.pem --client-key standby/key.pem

  # As root on a host with the package. Other commands then need no --data-dir.
  holdfast standby run --service --replace --endpoints https://a:2379 \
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
	cmd.Flags().BoolVar(&t.replace, "replace", false, "after a failover, rename the existing data directory and replicate from the new cluster")
	cmd.Flags().BoolVar(&t.service, "service", false, "copy the cluster's data, start holdfast.service as a standby, and exit (requires root)")
	return cmd
}

// hideStartFlags hides the flags that apply only when an existing or joining member starts.
func hideStartFlags(cmd *cobra.Command) {
	for _, name := range []string{"join", "join-file", "peers", "force-new-cluster", "skip-entry"} {
		cmd.Flags().Lookup(name).Hidden = true
	}
}

func runFollow(cmd *cobra.Command, c *config.Config, f *serverFlags, t *standbyFlags) error {
	final, log, err := f.prepare(cmd, c)
	if err != nil || log == nil {
		return err
	}
	from, targetErr := followedCluster(&t.Target)
	if targetErr == nil && t.Borrowed(contexts.Context{KeyFile: from.KeyFile}) { // a standby needs files that outlive this process
		from, targetErr = nil, errNoCluster
	}
	if errors.Is(targetErr, cmdutil.ErrUsage) {
		return errors.Join(targetErr, log.Close())
	}
	if t.Endpoints == "" && t.Context == "" && t.CertFile == "" {
		if isStandby, _ := failover.HoldsStandby(final.DataDir); isStandby {
			from = nil // the current context may belong to a different cluster
		}
	} else if targetErr != nil {
		from = onlyEndpoints(&t.Target)
		log.Warn("the connection flags are incomplete; using the settings in the data directory, if there are any", "error", targetErr)
	}
	if err = datadir.RefuseRoot(final.DataDir); err == nil || !t.replace {
		err = runStandby(cmd.Context(), final, log, from, t.replace)
	}
	if errors.Is(err, failover.ErrNoStandby) && targetErr != nil {
		err = targetErr
	}
	return errors.Join(err, log.Close())
}

// runStandby runs the standby in the data directory. If the standby becomes a member, runStandby
// then runs that member.
func runStandby(ctx context.Context, c *config.Config, log *logs.Log, from *failover.RemoteCluster, replace bool) error {
	return supervised(ctx, c, member.System(log.Logger), func(ctx context.Context, c *config.Config, env member.Env) error {
		return followThenServe(ctx, c, env, from, replace)
	})
}

func followThenServe(ctx context.Context, c *config.Config, env member.Env, from *failover.RemoteCluster, replace bool) error {
	m, err := standby.Run(ctx, standby.Options{Config: c, Env: env, From: from, Replace: replace}, func() { cmdutil.NotifySystemd("READY=1") })
	if err != nil || m == nil {
		return err
	}
	if m.Node != nil {
		stop, release := gctune.Pace(), env.Jobs.KeepSpare()
		err := AwaitMember(ctx, m.Node, env.Log)
		release()
		if stop(); !errors.Is(err, member.ErrStartAgain) {
			return err
		}
	}
	if m.Join != "" {
		c.Join, c.JoinFile = m.Join, ""
	}
	return serve(ctx, c, env)
}

var errNoCluster = cmdutil.WithHint(errors.New("a standby requires the cluster's endpoints, its CA certificate and an admin certificate: set --endpoints, --cacert, --client-cert and --client-key"),
	"run `holdfast cert issue admin --name standby --out standby` on a member's host, and copy the three files to this host")

// onlyEndpoints returns the cluster at --endpoints without a certificate, which the data directory
// must then supply. It returns nil if there are no endpoints.
func onlyEndpoints(t *cmdutil.Target) *failover.RemoteCluster {
	if endpoints := t.WithEnvironment().Endpoints; endpoints != "" && t.Context == "" {
		return &failover.RemoteCluster{Endpoints: strings.Split(endpoints, ",")}
	}
	return nil
}

// followedCluster returns the cluster that the flags and the client context select.
func followedCluster(t *cmdutil.Target) (*failover.RemoteCluster, error) {
	c, err := t.Resolve()
	switch {
	case errors.Is(err, cmdutil.ErrUsage), errors.Is(err, cmdutil.ErrNoAdminKey), err != nil && t.Context != "":
		return nil, err
	case err != nil, len(c.Endpoints) == 0, c.CertFile == "":
		return nil, errNoCluster
	}
	from := &failover.RemoteCluster{Endpoints: c.Endpoints}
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
		Use: "forget NAME", Short: "Stop monitoring a decommissioned standby", Args: cobra.ExactArgs(1),
		Long: `Remove the specified standby from the cluster's list of standbys, so that
"holdfast status" no longer reports it as missing. If the standby is still
replicating from the cluster, the standby is registered again automatically. If
the standby's certificate is no longer needed, revoke it with
"holdfast cert revoke".

After a failover, run "holdfast standby forget former" on the new cluster to
accept the loss of the previous cluster's last writes. First repeat the
revocations that may be among those writes, and wait until the previous cluster
is read-only or permanently gone: the new cluster stops making it read-only.`,
		Example: "  holdfast standby forget site-b",
		RunE: func(cmd *cobra.Command, args []string) error {
			members, err := t.Client()
			if err != nil {
				return err
			}
			if err := members.ForgetStandby(cmd.Context(), args[0]); err != nil {
				return err
			}
			return cmdutil.PrintResult(cmd, map[string]string{"forgotten": args[0]}, "the cluster no longer tracks %s\n", args[0])
		},
	}
	cmdutil.AddResultFlag(cmd)
	t.AddFlags(cmd)
	return cmd
}

package clustercmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/shell"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/node"
	"holdfast.dev/holdfast/internal/server/rebuild"
	"holdfast.dev/holdfast/internal/server/standby"
)

func newTakeOver() *cobra.Command {
	var l localFlags
	var t admintypes.TakeOver
	var codeFile string
	var dryRun bool
	cmd := &cobra.Command{
		Use: "promote", Short: "Fail over to the standby on this host", Args: cobra.NoArgs,
		Long: `Fail over to the standby on this host. The command checks that the new member
can start, makes the primary cluster read-only, and replicates the remaining
writes. The command then starts the standby as the first member of a new
cluster. The failover is complete once the new member has accepted a write. No
writes are lost, revisions are preserved, and watches can resume. If the command
fails or is interrupted, the primary cluster accepts writes again.

If the primary cluster is unreachable, the command exits without making changes,
because the cluster may still be accepting writes. If the cluster has failed
permanently, repeat the command with --lost. With --lost, the most recent writes
may be lost, and the revision is increased by a large offset. The previous
cluster is made read-only if it becomes reachable again.

Client certificates remain valid, but clients must be configured with the new
endpoints. Other members join with a token from the new cluster.

To rehearse without changing either cluster, add --dry-run. To undo a failover,
use "holdfast standby abandon".`,
		Example: "  holdfast standby promote --data-dir standby.data --code-file recovery-code",
		RunE: func(cmd *cobra.Command, _ []string) error {
			c, err := l.config(cmd)
			if err != nil {
				return err
			}
			if codeFile != "" {
				code, err := cmdutil.ReadRecoveryCode(codeFile)
				if err != nil {
					return err
				}
				if t.Code = string(code.Reveal()); t.Code == "" {
					return fmt.Errorf("--code-file: %s is empty", codeFile)
				}
			}
			if dryRun {
				return dryRunTakeOver(cmd, c, t, l.output)
			}
			taken, runs, err := askStandby(cmd, c, api.TakeOver, t, func(s *standby.Follower) (*admintypes.TakenOver, error) { return s.TakeOver(cmd.Context(), t) })
			if err != nil {
				return err
			}
			if l.output == "json" {
				return cmdutil.PrintJSON(cmd.OutOrStdout(), taken)
			}
			return printTakenOver(cmd.OutOrStdout(), taken, c.DataDir, runs)
		},
	}
	l.define(cmd)
	cmd.Flags().BoolVar(&t.Lost, "lost", false, "fail over even if the cluster is unreachable or has diverged")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "run the checks and report what a failover would do, without changing anything")
	cmd.Flags().StringVar(&codeFile, "code-file", "", "file containing the cluster's backup recovery code, which decrypts the root CA key")
	return cmd
}

func dryRunTakeOver(cmd *cobra.Command, c *config.Config, t admintypes.TakeOver, output string) error {
	d, _, err := askStandby(cmd, c, api.TryTakeOver, t, func(s *standby.Follower) (*admintypes.DryRun, error) { return s.DryRun(cmd.Context(), t) })
	if err != nil {
		return err
	}
	w := cmd.OutOrStdout()
	if output == "json" {
		return cmdutil.PrintJSON(w, d)
	}
	fmt.Fprintf(w, "the checks for a failover from cluster %s passed; the standby is at revision %d\n", d.Former, d.Revision)
	switch {
	case d.Complete:
		fmt.Fprintln(w, "the cluster would become read-only, and no writes would be lost")
	case d.Diverged:
		fmt.Fprintln(w, "writes that the cluster acknowledged after the standby diverged would be lost")
	default:
		fmt.Fprintf(w, "writes that the cluster acknowledged since %s could be lost\n", d.Covered.Format(time.RFC3339))
	}
	if d.CodeChecked {
		fmt.Fprintln(w, "the recovery code is correct")
	} else {
		fmt.Fprintln(w, "without --code-file, the root CA's key would not be recovered")
	}
	printSteps(w, d.Advice)
	_, err = fmt.Fprintln(w, "this was a dry run; nothing was changed")
	return err
}

// askStandby sends a request to the running standby. If the standby is stopped, askStandby starts a
// temporary standby for the duration of call.
func askStandby[Req, T any](cmd *cobra.Command, c *config.Config, route api.Route[Req, T], req Req, call func(*standby.Follower) (*T, error)) (answer *T, running bool, err error) {
	answer = new(T)
	*answer, err = askLocal(cmd.Context(), c.DataDir, route, req)
	if running = !errors.Is(err, standby.ErrNotRunning); !running {
		err = runStopped(cmd, c, route.Spec == api.TryTakeOver.Spec, func(s *standby.Follower) (err error) {
			answer, err = call(s)
			return err
		})
	}
	if f := fault.From(err); err != nil && f.Hint != "" {
		err = fault.Advise(err, f.WithHint("%s", withDataDir(f.Hint, c.DataDir)))
	}
	return answer, running, err
}

// runStopped runs a stopped standby until call returns. If no server flags are set, the standby
// uses the configuration from its last start.
func runStopped(cmd *cobra.Command, c *config.Config, dryRun bool, call func(*standby.Follower) error) error {
	if err := datadir.RefuseRoot(c.DataDir); err != nil {
		return err
	}
	env, err := quietEnv(cmd)
	if err != nil {
		return err
	}
	o := standby.Options{Config: c, Env: env, KeptConfig: true, DryRun: dryRun}
	cmd.Flags().Visit(func(fl *pflag.Flag) { o.KeptConfig = o.KeptConfig && !fl.Hidden })
	s, err := standby.New(o)
	if errors.Is(err, rebuild.ErrIsMember) {
		return rebuild.ErrIsMember.WithHint("a standby becomes a member after a failover; run `holdfast status` to see its cluster")
	}
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(cmd.Context()))
	defer cancel()
	ran := make(chan *standby.Member, 1)
	go func() {
		m, _ := s.Run(ctx) // call receives the error
		ran <- m
	}()
	err = call(s)
	cancel()
	if m := <-ran; m != nil && m.Node != nil {
		stop, cancel := node.StopContext()
		defer cancel()
		err = errors.Join(err, m.Node.Stop(stop))
	}
	return err
}

func printTakenOver(w io.Writer, t *admintypes.TakenOver, dataDir string, running bool) error {
	fmt.Fprintf(w, "took over from cluster %s at revision %d; this is cluster %s now\n", t.Former, t.Revision, t.Cluster)
	switch {
	case t.Complete:
		fmt.Fprintln(w, "nothing was lost; the previous cluster is read-only. Stop it soon, because clients that know both addresses will use both clusters")
	case t.Diverged:
		fmt.Fprintln(w, "the previous cluster has a different history: writes that it acknowledged after the clusters diverged are missing here\n"+
			"it will be made read-only as soon as it is reachable, and you can then read those writes from it\n"+
			"repeat the revocations that were made since the clusters diverged")
	default:
		fmt.Fprintf(w, "writes that the previous cluster acknowledged since %s may be lost. If it returns, it will be made read-only\n"+
			"repeat the revocations that were made since that time\n", t.Covered.Format(time.RFC3339))
	}
	if t.GrantsKept {
		fmt.Fprintln(w, "join tokens of the previous cluster are invalid; request tokens and cfssl auth keys remain valid")
	} else {
		fmt.Fprintln(w, cmdutil.TokensInvalid+"; `holdfast ca grants` marks the affected grants")
	}
	if !t.Checked {
		fmt.Fprintln(w, "the standby runs an earlier release, which does not check that the new member started; run `holdfast status` on this host")
	}
	if t.ClusterCA != "" {
		fmt.Fprintln(w, t.ClusterCA)
	}
	if !t.RootKey {
		fmt.Fprintln(w, "the root CA's key was not recovered. Only `holdfast rotate ca --issuers` needs it, and `holdfast rotate ca` creates a new root")
	}
	PrintSealing(w, t.Sealing)
	printSteps(w, t.Advice)
	fmt.Fprintln(w, "admin keys on the previous cluster's hosts are valid in this cluster too. To find and remove them, run `holdfast doctor holdfast` on each of those hosts")
	if !running {
		fmt.Fprintf(w, "\nthe member is not running, so clients cannot write yet. Run the standby's command line again, or add its flags to: holdfast server --data-dir %s\n", shell.Quote(dataDir))
	}
	cmdutil.PrintContextSwitch(w, t.Former)
	flags := "--data-dir " + shell.Quote(dataDir)
	if IsServiceDir(dataDir, ServiceDefaults()) {
		flags = "--service"
	}
	// The failback that ends a drill also prints this, so state the effect instead of an occasion.
	_, err := fmt.Fprintf(w, "to add more members: holdfast token create\n"+
		"only to undo this promotion and return to cluster %s without the new writes, stop the member and run `holdfast standby abandon %s`\n", t.Former, flags)
	return err
}

func printSteps(w io.Writer, steps []admintypes.StatusNeed) {
	for _, a := range steps {
		fmt.Fprintf(w, "%s: %s\n", cmdutil.Printable(a.What), cmdutil.Printable(a.Remedy))
	}
}

func newReseed() *cobra.Command {
	var l localFlags
	cmd := &cobra.Command{
		Use: "reseed", Short: "Resynchronize a standby and keep its previous data", Args: cobra.NoArgs,
		Long: `Rename the data directory of the local standby, and resynchronize the standby
from the cluster. Use this command when the standby has diverged, or to follow
the new cluster after a failover or a restore. The command has no effect if the
standby is replicating normally.

The previous data directory is never deleted. To read its data, use
"holdfast standby salvage".`,
		Example: "  holdfast standby reseed --data-dir standby.data",
		RunE: func(cmd *cobra.Command, _ []string) error {
			c, err := l.config(cmd)
			if err != nil {
				return err
			}
			r, runs, err := askStandby(cmd, c, api.Reseed, api.None{}, func(s *standby.Follower) (*admintypes.Reseeded, error) { return s.Reseed(cmd.Context()) })
			if err != nil {
				return err
			}
			if runs && r.SetAside != "" {
				if err := awaitStandby(cmd.Context(), c.DataDir); err != nil {
					return fmt.Errorf("the previous copy is in %s, but the standby has not restarted: %w", r.SetAside, err)
				}
			}
			w := cmd.OutOrStdout()
			switch {
			case l.output == "json":
				return cmdutil.PrintJSON(w, r)
			case r.SetAside == "":
				_, err = fmt.Fprintln(w, "nothing was changed: the standby can follow its cluster with its current copy")
				return err
			case runs:
				fmt.Fprintf(w, "the standby is now copying cluster %s; %s\n", r.Cluster, withDataDir("`holdfast standby status` shows the progress", c.DataDir))
			default:
				fmt.Fprintf(w, "the standby will copy cluster %s at its next start\n", r.Cluster)
			}
			_, err = fmt.Fprintf(w, "the previous copy is in %s\nto read writes that exist only there: holdfast standby salvage --data-dir %s --listen-client https://127.0.0.1:PORT\n", r.SetAside, shell.Quote(r.SetAside))
			return err
		},
	}
	l.define(cmd)
	return cmd
}

// awaitStandby waits until the standby in dir responds.
func awaitStandby(ctx context.Context, dir string) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	for {
		_, err := api.StandbyStatus.Call(ctx, standby.Control(dir), api.None{})
		if err == nil {
			return nil
		}
		if !wait.For(ctx, 50*time.Millisecond) {
			return err
		}
	}
}

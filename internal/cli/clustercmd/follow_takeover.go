package clustercmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/server/logs"
	"holdfast.dev/holdfast/internal/server/node"
	"holdfast.dev/holdfast/internal/server/standby"
)

func newTakeOver() *cobra.Command {
	var l localFlags
	var t standby.TakeOver
	var codeFile string
	cmd := &cobra.Command{
		Use: "take-over", Short: "Fail over to the standby on this host", Args: cobra.NoArgs,
		Long: `Check that the new member can start, make the followed cluster read-only, receive
its last writes, and start the standby as the first member of a new cluster.
The command succeeds when that member has accepted a write. No write is lost,
and revisions and watches continue. After a failure or Ctrl-C, the followed
cluster accepts writes again.

If the cluster does not answer, nothing happens, because it may still accept
writes. If it is lost, repeat the command with --lost: its last writes may be
missing, revisions continue far above the previous ones, and the cluster is
made read-only if it returns.

Clients keep their certificates and need the new addresses. Other members join
with a token of the new cluster.`,
		Example: "  holdfast follow take-over --data-dir standby.data --code-file recovery-code",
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
			taken, runs, err := askStandby(cmd, c, "take-over", t, func(s *standby.Follower) (*standby.TakenOver, error) { return s.TakeOver(cmd.Context(), t) })
			if err != nil {
				return err
			}
			if l.output == "json" {
				return cmdutil.PrintJSON(cmd.OutOrStdout(), taken)
			}
			return sayTakenOver(cmd.OutOrStdout(), taken, c.DataDir, runs)
		},
	}
	l.define(cmd)
	cmd.Flags().BoolVar(&t.Lost, "lost", false, "take over although the cluster does not answer or has diverged")
	cmd.Flags().StringVar(&codeFile, "code-file", "", "file with the recovery code of the cluster's backups, which opens the root key")
	return cmd
}

// askStandby sends a request to the running standby. If the standby is stopped, askStandby runs it
// for the duration of call instead.
func askStandby[T any](cmd *cobra.Command, c *config.Config, path string, body any, call func(*standby.Follower) (*T, error)) (answer *T, runs bool, err error) {
	answer = new(T)
	err = askLocal(cmd.Context(), c.DataDir, path, body, answer)
	if runs = !errors.Is(err, standby.ErrNotRunning); !runs {
		err = runStopped(cmd, c, func(s *standby.Follower) (err error) {
			answer, err = call(s)
			return err
		})
	}
	if f := fault.From(err); err != nil && f.Hint != "" {
		err = fault.Advise(err, f.WithHint("%s", withDataDir(f.Hint, c.DataDir)))
	}
	return answer, runs, err
}

// runStopped runs a stopped standby until call returns. Without a member's flags, the standby has
// the configuration of its last start.
func runStopped(cmd *cobra.Command, c *config.Config, call func(*standby.Follower) error) error {
	log, err := logs.Open(config.Log{Level: "error", Format: "text"}, logs.Streams{Stdout: cmd.ErrOrStderr(), Stderr: cmd.ErrOrStderr(), Now: time.Now})
	if err != nil {
		return err
	}
	o := standby.Options{Config: c, Env: node.System(log.Logger), KeptConfig: true}
	cmd.Flags().Visit(func(fl *pflag.Flag) { o.KeptConfig = o.KeptConfig && !fl.Hidden })
	s, err := standby.New(o)
	if errors.Is(err, node.ErrIsMember) {
		return node.ErrIsMember.WithHint("a standby that has taken over is a member: `holdfast status` shows its cluster")
	}
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(cmd.Context()))
	defer cancel()
	ran := make(chan *standby.Member, 1)
	go func() {
		m, _ := s.Run(ctx) // call gets the error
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

func sayTakenOver(w io.Writer, t *standby.TakenOver, dataDir string, runs bool) error {
	fmt.Fprintf(w, "took over from cluster %s at revision %d; this is cluster %s now\n", t.Former, t.Revision, t.Cluster)
	switch {
	case t.Complete:
		fmt.Fprintln(w, "nothing was lost; the former cluster is read-only: stop it soon, because clients that know both addresses use both")
	case t.Diverged:
		fmt.Fprintln(w, "the former cluster has another history: what it acknowledged after the two diverged is lost here. "+
			"It is made read-only as soon as it answers, and those writes can be read there")
	default:
		fmt.Fprintf(w, "what the former cluster acknowledged since %s may be lost. If it comes back, it is made read-only\n", t.Covered.Format(time.RFC3339))
	}
	fmt.Fprintln(w, cmdutil.TokensInvalid)
	if !t.Checked {
		fmt.Fprintln(w, "the standby runs an earlier release, which has not checked that the new member started: run `holdfast status` on this host")
	}
	if !t.RootKey {
		fmt.Fprintln(w, "the root CA's key was not recovered. Only `holdfast rotate ca --issuers` needs it, and `holdfast rotate ca` creates a new root")
	}
	if !runs {
		fmt.Fprintf(w, "\nthe member is not running, so clients cannot write yet. Start the standby's own command line again, or with its flags: holdfast server --data-dir %s\n", cmdutil.ShellQuote(dataDir))
	}
	_, err := fmt.Fprintln(w, "let other members join: holdfast token create")
	return err
}

func newReseed() *cobra.Command {
	var l localFlags
	cmd := &cobra.Command{
		Use: "reseed", Short: "Set the standby's copy aside and copy the cluster again", Args: cobra.NoArgs,
		Long: `Set the copy of the standby on this host aside, and copy the cluster again. Use
it when the standby has diverged, or to follow a cluster that has taken over or
was restored. It does nothing to a standby that is following its cluster.

The previous copy is never deleted. "holdfast follow salvage" makes it readable.`,
		Example: "  holdfast follow reseed --data-dir standby.data",
		RunE: func(cmd *cobra.Command, _ []string) error {
			c, err := l.config(cmd)
			if err != nil {
				return err
			}
			r, runs, err := askStandby(cmd, c, "reseed", struct{}{}, func(s *standby.Follower) (*standby.Reseeded, error) { return s.Reseed(cmd.Context()) })
			if err != nil {
				return err
			}
			if runs && r.SetAside != "" {
				if err := awaitStandby(cmd.Context(), c.DataDir); err != nil {
					return fmt.Errorf("the previous copy is in %s, but the standby has not started again: %w", r.SetAside, err)
				}
			}
			w := cmd.OutOrStdout()
			switch {
			case l.output == "json":
				return cmdutil.PrintJSON(w, r)
			case r.SetAside == "":
				_, err = fmt.Fprintln(w, "nothing was changed: the standby can follow its cluster with the copy that it has")
				return err
			case runs:
				fmt.Fprintf(w, "the standby copies cluster %s now; %s\n", r.Cluster, withDataDir("`holdfast follow status` shows the progress", c.DataDir))
			default:
				fmt.Fprintf(w, "the standby copies cluster %s when it is started again\n", r.Cluster)
			}
			_, err = fmt.Fprintf(w, "the previous copy is in %s\nto read writes that only it has: holdfast follow salvage --data-dir %s --listen-client https://127.0.0.1:PORT\n", r.SetAside, cmdutil.ShellQuote(r.SetAside))
			return err
		},
	}
	l.define(cmd)
	return cmd
}

// awaitStandby waits until the standby in dir answers.
func awaitStandby(ctx context.Context, dir string) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	for {
		err := standby.Ask(ctx, dir, "status", nil, new(standby.Status))
		if err == nil {
			return nil
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(50 * time.Millisecond):
		}
	}
}

func newSalvage() *cobra.Command {
	c := config.Server()
	var f serverFlags
	cmd := &cobra.Command{
		Use: "salvage", Short: "Serve a copy that was set aside as a separate, read-only cluster", Args: cobra.NoArgs,
		Long: `Serve a standby's copy that "holdfast follow reseed" has set aside, until Ctrl-C.
The copy becomes a separate, read-only cluster that accepts the certificates of
the followed cluster. Read lost writes there, and write them to the followed
cluster again. The followed cluster is not changed.

Unless flags say otherwise, the peer and public ports are free loopback ports.`,
		Example: `  holdfast follow salvage --data-dir standby.data.replaced-20260102T030405Z \
      --listen-client https://127.0.0.1:12379
  holdfast ctl --endpoints https://127.0.0.1:12379 get --prefix "" \
      --cacert standby/ca.pem \
      --client-cert standby/cert.pem --client-key standby/key.pem`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := useFreePorts(cmd, "listen-peer", "listen-public"); err != nil {
				return err
			}
			final, log, err := f.begin(cmd, c)
			if err != nil || log == nil {
				return err
			}
			env := node.System(log.Logger)
			useServiceKey(final, &env)
			revision, err := standby.Salvage(cmd.Context(), standby.Options{Config: final, Env: env})
			if err == nil {
				log.Info("serving the copy as a separate, read-only cluster", "revision", revision, "endpoints", final.Listen.Client.String())
				err = serve(cmd.Context(), final, env)
			}
			return errors.Join(err, log.Close())
		},
	}
	f.define(cmd.Flags(), c)
	hideStartFlags(cmd)
	return cmd
}

// useFreePorts sets those of the named flags that were not given to free loopback ports.
func useFreePorts(cmd *cobra.Command, names ...string) error {
	for _, name := range names {
		if cmd.Flags().Changed(name) {
			continue
		}
		l, err := new(net.ListenConfig).Listen(cmd.Context(), "tcp", "127.0.0.1:0")
		if err != nil {
			return err
		}
		defer l.Close() // after the loop, so that the ports differ
		if err := cmd.Flags().Set(name, "https://"+l.Addr().String()); err != nil {
			return err
		}
	}
	return nil
}

package clustercmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/failover"
	"holdfast.dev/holdfast/internal/server/logs"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/server/service"
	"holdfast.dev/holdfast/internal/server/standby"
)

var errNoStandbyUnit = cmdutil.WithHint(errors.New("the service cannot run a standby"), "add --or-standby to its ExecStart= with `systemctl edit holdfast`")

// followService runs `holdfast standby run --service`.
func followService(cmd *cobra.Command, t *cmdutil.Target, replace bool) error {
	return WithService(cmd, nil, func(p *Service) error {
		if t.Endpoints == "" && t.Context == "" { // the default context refers to this host's own member
			return cmdutil.UsageError(errors.New("--service requires --endpoints with the client URLs of the cluster to follow"))
		}
		if !p.orStandby {
			return errNoStandbyUnit
		}
		env, err := quietEnv(cmd)
		if err != nil {
			return err
		}
		from, err := p.clusterToFollow(cmd.Context(), env, t)
		if err != nil {
			return err
		}
		err = p.Replace(cmd, replace, func(r *Replacement) error { return p.follow(cmd, env, r, from) })
		key := t.WithEnvironment().KeyFile
		if _, missing := os.Stat(key); err == nil && missing == nil {
			_, err = fmt.Fprintf(cmd.OutOrStdout(), "the standby keeps its key in the encrypted data directory; delete %s from this host\n", key)
		}
		return err
	})
}

// quietEnv returns the environment for a standby that runs within a command, and logs only errors.
func quietEnv(cmd *cobra.Command) (member.Env, error) {
	log, err := logs.Open(config.Log{Level: "error", Format: "text"}, logs.Streams{Stdout: cmd.ErrOrStderr(), Stderr: cmd.ErrOrStderr()})
	if err != nil {
		return member.Env{}, err
	}
	return member.System(log.Logger), nil
}

// memberEnv returns the environment in which root opens the service's current data directory.
func (p *Service) memberEnv(ctx context.Context, env member.Env) (_ member.Env, err error) {
	env.UserConfigDir = ""
	if env.FS, err = datadir.Confine(env.FS, p.Config.DataDir); err != nil {
		return env, err
	}
	return env, p.useKey(ctx)
}

// clusterToFollow returns the cluster that t selects. If the service has a member, that member
// supplies a certificate that t lacks, and must not be a promoted standby that is still in charge.
func (p *Service) clusterToFollow(ctx context.Context, env member.Env, t *cmdutil.Target) (*failover.RemoteCluster, error) {
	from, targetErr := followedCluster(t)
	given := cmp.Or(from, onlyEndpoints(t))
	isStandby, _ := failover.HoldsStandby(p.Config.DataDir)
	if _, err := os.Stat(filepath.Join(p.Config.DataDir, layout.Current)); err != nil || isStandby || given == nil || errors.Is(targetErr, cmdutil.ErrUsage) {
		return from, targetErr
	}
	env, err := p.memberEnv(ctx, env)
	if err != nil {
		return nil, err
	}
	m, err := failover.InspectMember(p.Config, env)
	if errors.Is(err, seal.ErrUnavailable) {
		return nil, err
	}
	if err != nil { // corrupt data, or data whose key is lost, must remain replaceable
		return from, targetErr
	}
	if err := standby.RefusePromoted(ctx, env, m, *given, "--service"); err != nil {
		return nil, err
	}
	if accepted, s, _ := standby.Reach(ctx, env, m, *given, func(*admintypes.Status) bool { return true }); s != nil {
		return accepted, nil
	}
	return from, targetErr
}

// follow copies the cluster described by from, and then starts the service as its standby.
func (p *Service) follow(cmd *cobra.Command, env member.Env, r *Replacement, from *failover.RemoteCluster) (err error) {
	ctx := cmd.Context()
	if err := from.CopyCertificates(r.Credentials); err != nil { // the standby renews the copies
		return err
	}
	if from, err = p.resolve(ctx, env, from); err != nil {
		return err
	}
	r.Config.Listen.Metrics = nil // the service may be using the port
	if err := copyCluster(ctx, standby.Options{Config: r.Config, Env: env, From: from}, cmd.ErrOrStderr()); err != nil {
		return fmt.Errorf("copying the cluster: %w; the service was not changed", err)
	}
	from.UseCertificatesIn(r.CredentialsTarget())
	if err := r.storeStandby(env, from); err != nil {
		return err
	}
	var s admintypes.StandbyStatus
	err = r.Commit(ctx, service.Once{}, func(ctx context.Context) (err error) {
		s, err = api.StandbyStatus.Call(ctx, standby.Control(p.Config.DataDir), api.None{})
		if err == nil && s.State != admintypes.StateFollowing {
			err = fmt.Errorf("the standby's state is %q: %s", s.State, s.Reason)
		}
		return err
	})
	if err != nil {
		return err
	}
	w := cmd.OutOrStdout()
	fmt.Fprintf(w, "%s is running a standby of cluster %s at %s, at revision %d\n", service.Name, s.Cluster, strings.Join(s.From, ","), s.Revision)
	r.PrintPrevious(w)
	_, err = fmt.Fprintln(w, "\nto check the standby: holdfast standby status\nto fail over: holdfast standby promote")
	return err
}

// resolve determines which cluster the standby should follow when it replaces the service's member.
func (p *Service) resolve(ctx context.Context, env member.Env, from *failover.RemoteCluster) (*failover.RemoteCluster, error) {
	var cluster string
	var siblings []string
	if s, err := p.status(ctx); err == nil {
		if cluster = s.Cluster; len(s.Members) > 1 {
			siblings = s.ClientURLs()
		}
	} else if c, err := p.context(); err == nil && len(c.Network()) > 0 { // the member is stopped
		cluster, siblings = c.Name, c.Network()[1:]
	}
	left, _ := strconv.ParseUint(cluster, 16, 64) // 0 if there is no member
	next, err := standby.Resolve(ctx, env, from, left, siblings)
	if err != nil {
		if s, _, _ := from.Locate(ctx, env, func(s *admintypes.Status) bool { return s.Cluster == cluster }); s != nil {
			return nil, cmdutil.WithHint(fmt.Errorf("this host is a member of cluster %s and cannot also follow it; nothing was changed", cluster), "specify the endpoints of the other cluster, or run this command on the standby's host")
		}
		return nil, err
	}
	if slices.Contains(from.Endpoints, next.Endpoints[0]) {
		next.Endpoints = from.Endpoints // these may be DNS names that outlive the members
	}
	return next, nil
}

// copyCluster runs a standby until it has a complete copy. copyCluster returns on the first error.
func copyCluster(ctx context.Context, o standby.Options, progress io.Writer) (err error) {
	f, err := standby.New(o)
	if err != nil {
		return err
	}
	running, stop := context.WithCancel(ctx)
	ended := make(chan error, 1)
	go func() { _, err := f.Run(running); ended <- err }()
	defer func() { stop(); err = errors.Join(err, <-ended) }()
	p := cmdutil.NewProgress(progress, "copied")
	defer p.End()
	for copied := int64(0); ; {
		s := f.Status()
		p.Add(s.Copied - copied)
		copied = s.Copied
		switch s.State {
		case admintypes.StateFollowing:
			return nil
		case admintypes.StateConnecting, admintypes.StateCopying:
		default:
			if s.Hint == "" {
				return errors.New(s.Reason)
			}
			return cmdutil.WithHint(errors.New(s.Reason), s.Hint)
		}
		select {
		case err := <-ended:
			ended <- err
			return cmp.Or(ctx.Err(), errors.New("the standby stopped"))
		case <-time.After(50 * time.Millisecond):
		}
	}
}

// storeStandby creates the standby in the new directory if necessary, and stores from in it.
func (r *Replacement) storeStandby(env member.Env, from *failover.RemoteCluster) error {
	dir, err := failover.OpenStandby(r.Config, env, from)
	if err != nil {
		return err
	}
	return dir.Close()
}

// defaultsToService reports whether a local standby command should act on the service. The result
// is true if no data directory is specified, the default directory does not exist, and the package
// is installed.
func defaultsToService(cmd *cobra.Command) bool {
	if cmd.Flags().Changed("data-dir") || cmd.Flags().Changed("config") {
		return false
	}
	_, err := os.Stat(config.Server().DataDir)
	return errors.Is(err, os.ErrNotExist) && ServiceDefaults() != nil
}

var errServiceStopped = cmdutil.WithHint(errors.New("the standby of "+service.Name+" is not running"), "start it first: systemctl start holdfast")

// askLocal calls the standby in dir. If the service's standby is stopped, askLocal returns
// errServiceStopped instead of standby.ErrNotRunning, because only the service has the right user
// and key.
func askLocal[Req, Resp any](ctx context.Context, dir string, route api.Route[Req, Resp], req Req) (Resp, error) {
	resp, err := route.Call(ctx, standby.Control(dir), req)
	if errors.Is(err, standby.ErrNotRunning) && IsServiceDir(dir, ServiceDefaults()) {
		err = errServiceStopped
	}
	return resp, err
}

// useServiceKey adjusts c and env to use the service's KEK if the data directory is a copy that the
// service moved aside.
func useServiceKey(c *config.Config, env *member.Env) {
	dir, _, aside := strings.Cut(c.DataDir, ".replaced-")
	if unit := ServiceDefaults(); aside && c.Seal.KEK == "" && IsServiceDir(dir, unit) {
		c.Seal.KEK = ServiceKey(unit)
		if c.Listen.AdminSocket != config.NoAdminSocket {
			c.Auth.AdminKey = config.AdminKeyNone
		}
		env.UserConfigDir = "" // a context written for root would hide the service's context
	}
}

package clustercmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/security/pemfile"
	"holdfast.dev/holdfast/internal/server/logs"
	"holdfast.dev/holdfast/internal/server/node"
	"holdfast.dev/holdfast/internal/server/service"
	"holdfast.dev/holdfast/internal/server/standby"
)

// followService runs `holdfast follow --service`.
func followService(cmd *cobra.Command, t *cmdutil.Target, replace bool) error {
	return WithService(cmd, nil, func(p *Service) error {
		if t.Endpoints == "" && t.Context == "" { // the default context refers to this host's own member
			return cmdutil.UsageError(errors.New("--service requires --endpoints with the client URLs of the cluster to follow"))
		}
		if !p.orStandby {
			return cmdutil.WithHint(errors.New("the service cannot run a standby"), "add --or-standby to its ExecStart= with `systemctl edit holdfast`")
		}
		from, err := followedCluster(t)
		if err != nil {
			return err
		}
		err = p.Replace(cmd, replace, func(r *Replacement) error { return p.follow(cmd, r, from) })
		if key := t.WithEnvironment().KeyFile; err == nil && key != "" {
			_, err = fmt.Fprintf(cmd.OutOrStdout(), "the standby keeps its key in the encrypted data directory; delete %s from this host\n", key)
		}
		return err
	})
}

// follow copies the cluster described by from, and then starts the service as its standby.
func (p *Service) follow(cmd *cobra.Command, r *Replacement, from *node.RemoteCluster) error {
	ctx := cmd.Context()
	log, err := logs.Open(config.Log{Level: "error", Format: "text"}, logs.Streams{Stdout: cmd.ErrOrStderr(), Stderr: cmd.ErrOrStderr(), Now: time.Now})
	if err != nil {
		return err
	}
	env := node.System(log.Logger)
	if err := copyCredentials(from, r.Credentials); err != nil { // the standby renews the copied credentials
		return err
	}
	if from, err = p.resolve(ctx, env, from); err != nil {
		return err
	}
	r.Config.Listen.Metrics = nil // the service may be using the port
	if err := copyCluster(ctx, standby.Options{Config: r.Config, Env: env, From: from}, cmd.ErrOrStderr()); err != nil {
		return fmt.Errorf("copying the cluster: %w; the service was not changed", err)
	}
	for name, path := range credentialFiles(from) {
		*path = filepath.Join(r.CredentialsTarget(), name)
	}
	dir, err := node.OpenStandby(r.Config, env, from) // stores the new paths
	if err != nil {
		return err
	}
	if err := dir.Close(); err != nil {
		return err
	}
	var s standby.Status
	err = r.Commit(ctx, service.Once{}, func(ctx context.Context) error {
		err := standby.Ask(ctx, p.Config.DataDir, "status", nil, &s)
		if err == nil && s.State != standby.StateFollowing {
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
	_, err = fmt.Fprintln(w, "\nto check the standby: holdfast follow status\nto fail over: holdfast follow take-over")
	return err
}

// resolve determines which cluster the standby should follow when it replaces the service's member.
func (p *Service) resolve(ctx context.Context, env node.Env, from *node.RemoteCluster) (*node.RemoteCluster, error) {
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
		if s, _, _ := from.Locate(ctx, env, func(s *node.Status) bool { return s.Cluster == cluster }); s != nil {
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
		case standby.StateFollowing:
			return nil
		case standby.StateConnecting, standby.StateCopying:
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

// credentialFiles returns pointers to the paths in from, keyed by the file name of the service's
// copy.
func credentialFiles(from *node.RemoteCluster) map[string]*string {
	files := map[string]*string{"ca.pem": &from.CAFile, "cert.pem": &from.CertFile}
	maps.DeleteFunc(files, func(_ string, path *string) bool { return *path == "" })
	return files
}

// copyCredentials copies the certificates in from to dir, and updates from to refer to the copies.
// The key is only read, because the standby stores it in its encrypted data directory.
func copyCredentials(from *node.RemoteCluster, dir string) error {
	key, err := userfile.ReadFile(from.KeyFile, pemfile.MaxSize)
	if err != nil {
		return err
	}
	from.Key, from.KeyFile = string(key), ""
	for name, path := range credentialFiles(from) {
		content, err := userfile.ReadFile(*path, pemfile.MaxSize)
		if err != nil {
			return err
		}
		*path = filepath.Join(dir, name)
		if err := os.WriteFile(*path, content, 0o600); err != nil {
			return err
		}
	}
	return nil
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

// askLocal is like standby.Ask. If the service's standby is stopped, askLocal returns
// errServiceStopped instead of standby.ErrNotRunning, because only the service has the right user
// and key.
func askLocal(ctx context.Context, dir, path string, body, into any) error {
	err := standby.Ask(ctx, dir, path, body, into)
	if errors.Is(err, standby.ErrNotRunning) && IsServiceDir(dir, ServiceDefaults()) {
		return errServiceStopped
	}
	return err
}

// useServiceKey adjusts c and env to use the service's KEK if the data directory is a copy that the
// service moved aside.
func useServiceKey(c *config.Config, env *node.Env) {
	dir, _, aside := strings.Cut(c.DataDir, ".replaced-")
	if unit := ServiceDefaults(); aside && c.Seal.KEK == "" && IsServiceDir(dir, unit) {
		c.Seal.KEK = ServiceKey(unit)
		if c.Listen.AdminSocket != config.NoAdminSocket {
			c.Auth.AdminKey = config.AdminKeyNone
		}
		env.UserConfigDir = "" // a context written for root would hide the service's context
	}
}

package dockercmd

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/hostcert"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/clients/crlwatch"
	"holdfast.dev/holdfast/internal/clients/dockerauthz"
	"holdfast.dev/holdfast/internal/clients/kmsapi"
	"holdfast.dev/holdfast/internal/server/logs"
)

// NewDocker returns the command `holdfast docker`.
func NewDocker() *cobra.Command {
	cmd := &cobra.Command{
		Use: "docker", Short: "Make Docker Engine reject revoked client certificates",
		Long: `Protect Docker Engine with certificates from a named CA.
"holdfast cert issue --profile docker-engine" issues the engine's certificate,
and "holdfast swarm" manages the CA of a swarm. "holdfast proxy" runs in front
of an engine and closes open streams when a client certificate is revoked.`,
		Example: "  holdfast docker authz /etc/docker/tls",
	}
	cmd.AddCommand(newDockerAuthz())
	return cmd
}

// rulesHelp is the help text for --rules. A test parses its example.
const rulesHelp = `Without --rules, every client with a valid certificate has full access. The
rules file contains one rule per user. Users are identified by the common name
of their certificate. SIGHUP reloads the file.

` + indentedRules + `
read-only allows the requests made by ps, images, inspect, logs, stats, events
and info. Container files and swarm keys are not accessible with read-only. In a
path, * matches one segment and ** matches one or more, as in POST
/images/**/push. A user who can create containers or run commands in containers
has root access to the host.`

const indentedRules = `  users:
    ann: all
    grafana: read-only
    ci: [read-only, POST /containers/*/restart]
  others: none          # all, read-only, none or a list; default: none
`

// followFlags holds the flags for revocation checks and access rules.
type followFlags struct {
	grace time.Duration
	rules string

	trackers []*hostcert.Tracker // set by the follower method
}

func (f *followFlags) flags(cmd *cobra.Command) {
	cmdutil.DurationVar(cmd.Flags(), &f.grace, "grace", crlwatch.Limit, "grace period during which clients are accepted while the cluster is unreachable")
	cmd.Flags().StringVar(&f.rules, "rules", "", "path to a YAML file containing per-user access rules")
}

func (f *followFlags) check() error {
	if f.grace < 2*time.Second {
		return cmdutil.UsageError(errors.New("--grace must be at least 2s, so that one slow poll does not reject clients"))
	}
	return nil
}

// readRules reads the --rules file. It returns nil if the flag is not set.
func (f *followFlags) readRules() (*dockerauthz.Rules, error) {
	if f.rules == "" {
		return nil, nil
	}
	data, err := userfile.ReadConfig(f.rules)
	if err != nil {
		return nil, err
	}
	r, err := dockerauthz.ReadRules(data)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", f.rules, err)
	}
	return r, nil
}

// reloadRulesOnSIGHUP reloads the --rules file on each SIGHUP and passes the rules to set.
func (f *followFlags) reloadRulesOnSIGHUP(ctx context.Context, log *slog.Logger, set func(*dockerauthz.Rules)) {
	hangup := make(chan os.Signal, 1)
	signal.Notify(hangup, syscall.SIGHUP)
	defer signal.Stop(hangup)
	for {
		select {
		case <-ctx.Done():
			return
		case <-hangup:
			r, err := f.readRules()
			if err != nil {
				log.Error("cannot reload the rules; keeping the previous rules", "error", err)
				continue
			}
			set(r)
			log.Info("reloaded the rules")
		}
	}
}

// follower returns a Follower for the CRLs of the given CAs. Each path is a directory written by
// `holdfast cert issue`, or a file that contains the output of `holdfast ca show --output renew`.
func (f *followFlags) follower(paths []string, log *slog.Logger, changed func()) (*crlwatch.Follower, error) {
	o := crlwatch.Options{
		Limit: f.grace, Now: time.Now, Log: log, Changed: changed,
		Open: func(o pkitypes.Origin) crlwatch.Source { return adminclient.NewCRLClient(cmdutil.HostEnv(), o) },
	}
	for _, path := range paths {
		if info, err := os.Stat(path); err != nil {
			return nil, err
		} else if info.IsDir() {
			path = filepath.Join(path, hostcert.OriginFile)
		}
		tracker := hostcert.NewTracker(cmdutil.HostEnv(), path)
		if _, err := tracker.Origin(); err != nil {
			return nil, err
		}
		o.Origins, f.trackers = append(o.Origins, tracker.Origin), append(f.trackers, tracker)
	}
	return crlwatch.New(o), nil
}

// firstResponseTimeout is how long to wait for the cluster's first response before serving.
const firstResponseTimeout = 3 * time.Second

// runFollower starts following CRLs in the background until ctx is done. runFollower returns after
// the cluster's first response, or after firstResponseTimeout.
func (f *followFlags) runFollower(ctx context.Context, work *sync.WaitGroup, follower *crlwatch.Follower, log *slog.Logger) {
	for _, tracker := range f.trackers {
		work.Go(func() { tracker.Run(ctx, log) })
	}
	ready := make(chan struct{})
	work.Go(func() { follower.Run(ctx, func() { close(ready) }) })
	timer := time.NewTimer(firstResponseTimeout)
	defer timer.Stop()
	select {
	case <-ready:
	case <-timer.C:
	case <-ctx.Done():
	}
}

func newDockerAuthz() *cobra.Command {
	var f followFlags
	var listen string
	cmd := &cobra.Command{
		Use: "authz DIR...", Short: "Run a dockerd plugin that rejects revoked clients", Args: cobra.MinimumNArgs(1),
		Long: `Run a Docker Engine authorization plugin that rejects TLS clients whose
certificates are revoked or expired. dockerd does not read certificate
revocation lists (CRLs), but calls the plugin for every request. The docker CLI
displays the reason for a rejection.

DIR contains the engine's certificate, as written by "holdfast cert issue
--profile docker-engine --out DIR". Clients must have certificates from the same
CA. To accept clients of another CA, add a file that contains the output of
"holdfast ca show NAME --output renew".

Enable the plugin in /etc/docker/daemon.json, and restart the engine:

  {"authorization-plugins": ["holdfast"]}

Once the plugin is enabled, dockerd cannot start or serve requests without the
plugin. The holdfast-docker-authz unit is therefore ordered before
docker.service. If the plugin fails to start, remove the setting from
daemon.json and restart dockerd.

The plugin polls the cluster's public ports for signed CRLs four times a second.
Polling does not require authentication. If the cluster is unreachable for
longer than --grace, TLS clients are rejected. Requests on the engine's local
socket are always allowed, and are logged.

Unlike "holdfast proxy", the plugin cannot terminate in-flight requests such as
"docker events". Current versions of Docker Engine pass BuildKit's gRPC requests
to the builder without calling authorization plugins. To prevent revoked clients
from running builds, use "holdfast proxy".

` + rulesHelp,
		Example: `  holdfast docker authz /etc/docker/tls
  holdfast docker authz /etc/docker/tls --rules /etc/docker/rules.yaml`,
		RunE: func(cmd *cobra.Command, args []string) error { return runDockerAuthz(cmd, &f, listen, args) },
	}
	cmd.Flags().StringVar(&listen, "listen", "unix:///run/docker/plugins/holdfast.sock", "socket to listen on for dockerd; the file name determines the plugin name")
	f.flags(cmd)
	return cmd
}

func runDockerAuthz(cmd *cobra.Command, f *followFlags, listen string, paths []string) error {
	address, err := kmsapi.ParseSocket(listen)
	if err != nil || strings.HasPrefix(address, "@") {
		return cmdutil.UsageError(fmt.Errorf("--listen %q: expected unix:///PATH", listen))
	}
	if err := f.check(); err != nil {
		return err
	}
	log := logs.NewText(cmdutil.LogOutput(cmd.ErrOrStderr()))
	rules, err := f.readRules()
	if err != nil {
		return err
	}
	follower, err := f.follower(paths, log, nil)
	if err != nil {
		return err
	}
	ready := make(chan struct{})
	check := func(leaf *x509.Certificate) error {
		// After a restart, dockerd sends its queued requests before the CRLs are loaded, so wait
		// for them. Requests on the local socket skip this check.
		<-ready
		return follower.CheckLeaf(leaf)
	}
	plugin := dockerauthz.New(dockerauthz.Options{Revoked: check, Now: time.Now, Log: log})
	plugin.SetRules(rules)
	l, err := kmsapi.Listen(cmd.Context(), address)
	if err != nil {
		return err
	}
	ctx, stop := context.WithCancel(cmd.Context())
	var work sync.WaitGroup
	defer work.Wait()
	defer stop()
	server := &http.Server{Handler: plugin.Handler(), ReadHeaderTimeout: 10 * time.Second, ErrorLog: slog.NewLogLogger(log.Handler(), slog.LevelDebug)}
	served := make(chan error, 1)
	work.Go(func() { served <- server.Serve(l) })
	work.Go(func() { f.reloadRulesOnSIGHUP(ctx, log, plugin.SetRules) })
	f.runFollower(ctx, &work, follower, log)
	close(ready)
	log.Info("serving dockerd", "socket", listen, "rules", f.rules)
	log.Warn("current Docker engines pass BuildKit's gRPC requests to the builder without consulting any plugin, so a revoked client can still build",
		"hint", "to prevent this, use `holdfast proxy` instead of dockerd's TLS port")
	cmdutil.NotifySystemd("READY=1")
	select {
	case err = <-served:
		return err
	case <-ctx.Done():
	}
	cmdutil.NotifySystemd("STOPPING=1")
	end, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	return server.Shutdown(end)
}

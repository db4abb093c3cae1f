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
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/clients/certagent"
	"holdfast.dev/holdfast/internal/clients/crlwatch"
	"holdfast.dev/holdfast/internal/clients/dockerauthz"
	"holdfast.dev/holdfast/internal/clients/kmsapi"
)

// NewDocker returns the command `holdfast docker`.
func NewDocker() *cobra.Command {
	cmd := &cobra.Command{
		Use: "docker", Short: "Make Docker Engine reject revoked client certificates",
		Long: `Docker Engine with certificates of an authority of yours. "holdfast ca issue --profile docker-engine" makes an engine's certificate,
"holdfast swarm" is about the CA of a swarm, and "holdfast proxy" is a front for an engine that also cuts live streams.`,
		Example: "  holdfast docker authz /etc/docker/tls",
	}
	cmd.AddCommand(newDockerAuthz())
	return cmd
}

// rulesHelp is the part of the help texts about --rules; a test reads the example.
const rulesHelp = `Without --rules, everybody with a good certificate may do everything. FILE has a rule for each user, by the common name of the
certificate; SIGHUP reads it again:

` + indentedRules + `
read-only is what ps, images, inspect, logs, stats, events and info ask; no files of containers, no keys of a swarm. In a path, * is
one part and ** one or more, as in POST /images/**/push. Who may create containers, or exec in them, is root on the host.`

const indentedRules = `  users:
    ann: all
    grafana: read-only
    ci: [read-only, POST /containers/*/restart]
  others: none          # all, read-only, none or a list; default: none
`

// followFlags say whose revocations are followed, and how.
type followFlags struct {
	grace time.Duration
	rules string

	trackers []*certagent.Tracker // of follower
}

func (f *followFlags) flags(cmd *cobra.Command) {
	cmdutil.DurationVar(cmd.Flags(), &f.grace, "grace", crlwatch.Limit, "how long clients are let in while the cluster does not answer")
	cmd.Flags().StringVar(&f.rules, "rules", "", "file with what each user may do, YAML")
}

func (f *followFlags) check() error {
	if f.grace < 2*time.Second {
		return cmdutil.UsageError(errors.New("--grace: at least 2s, because the cluster is asked twice a second"))
	}
	return nil
}

// readRules reads --rules; nil without it.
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

// keepRules reads --rules again at each SIGHUP, and gives them to set.
func (f *followFlags) keepRules(ctx context.Context, log *slog.Logger, set func(*dockerauthz.Rules)) {
	again := make(chan os.Signal, 1)
	signal.Notify(again, syscall.SIGHUP)
	defer signal.Stop(again)
	for {
		select {
		case <-ctx.Done():
			return
		case <-again:
			r, err := f.readRules()
			if err != nil {
				log.Error("the rules stay as they were", "error", err)
				continue
			}
			set(r)
			log.Info("the rules were read again")
		}
	}
}

// follower follows the authorities that places name: directories of `holdfast ca issue`, or files of `holdfast ca show --output renew`.
func (f *followFlags) follower(places []string, log *slog.Logger, changed func()) (*crlwatch.Follower, error) {
	o := crlwatch.Options{
		Limit: f.grace, Now: time.Now, Log: log, Changed: changed,
		Open: func(o pkitypes.Origin) crlwatch.Source { return adminclient.NewLister(cmdutil.HostEnv(), o) },
	}
	for _, place := range places {
		if info, err := os.Stat(place); err != nil {
			return nil, err
		} else if info.IsDir() {
			place = filepath.Join(place, certagent.OriginFile)
		}
		tracker := certagent.NewTracker(cmdutil.HostEnv(), place)
		if _, err := tracker.Origin(); err != nil {
			return nil, err
		}
		o.Origins, f.trackers = append(o.Origins, tracker.Origin), append(f.trackers, tracker)
	}
	return crlwatch.New(o), nil
}

// firstAnswer is how long a program waits for the cluster before it serves.
const firstAnswer = 3 * time.Second

// runFollower follows until ctx ends. It returns when the cluster has answered, or does not seem to.
func (f *followFlags) runFollower(ctx context.Context, work *sync.WaitGroup, follower *crlwatch.Follower, log *slog.Logger) {
	for _, tracker := range f.trackers {
		work.Go(func() { tracker.Run(ctx, log) })
	}
	ready := make(chan struct{})
	work.Go(func() { follower.Run(ctx, func() { close(ready) }) })
	timer := time.NewTimer(firstAnswer)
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
		Use: "authz DIR...", Short: "Run as dockerd's authorization plugin: revoked and expired clients are refused", Args: cobra.MinimumNArgs(1),
		Long: `Run as an authorization plugin of Docker Engine. dockerd reads no revocation lists, but it asks this program about every request:
who comes over TLS with a certificate that is revoked or has expired is refused, and docker shows why. DIR has the engine's certificate,
as "holdfast ca issue --profile docker-engine --out DIR" wrote it; its clients have certificates of the same authority. For clients of
another one add a file of "holdfast ca show NAME --output renew".

Then have the engine ask, in /etc/docker/daemon.json, and restart it:

  {"authorization-plugins": ["holdfast"]}

From then on dockerd neither starts nor answers without the plugin: the unit holdfast-docker-authz starts before docker.service. If the
plugin cannot run, remove that line and restart docker.

The signed lists are read at the public ports of the cluster, twice a second; that needs no right and no certificate. While the cluster
does not answer for longer than --grace, TLS clients are refused. Requests on the engine's local socket pass always, and are logged.
A request that runs already, such as "docker events", runs on: "holdfast proxy" cuts it. Current engines pass BuildKit's gRPC requests
to the builder without asking any plugin: only "holdfast proxy" keeps revoked clients from building.

` + rulesHelp,
		Example: `  holdfast docker authz /etc/docker/tls
  holdfast docker authz /etc/docker/tls --rules /etc/docker/rules.yaml`,
		RunE: func(cmd *cobra.Command, args []string) error { return runDockerAuthz(cmd, &f, listen, args) },
	}
	cmd.Flags().StringVar(&listen, "listen", "unix:///run/docker/plugins/holdfast.sock", "socket for dockerd; its name is that of the plugin")
	f.flags(cmd)
	return cmd
}

func runDockerAuthz(cmd *cobra.Command, f *followFlags, listen string, places []string) error {
	address, err := kmsapi.ParseSocket(listen)
	if err != nil || strings.HasPrefix(address, "@") {
		return cmdutil.UsageError(fmt.Errorf("--listen %q: expected unix:///PATH", listen))
	}
	if err := f.check(); err != nil {
		return err
	}
	log := slog.New(slog.NewTextHandler(cmd.ErrOrStderr(), nil))
	rules, err := f.readRules()
	if err != nil {
		return err
	}
	follower, err := f.follower(places, log, nil)
	if err != nil {
		return err
	}
	asked := make(chan struct{})
	check := func(leaf *x509.Certificate) error {
		<-asked // dockerd has held requests back during a restart, and sends them before the lists are read; those of the local socket do not wait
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
	work.Go(func() { f.keepRules(ctx, log, plugin.SetRules) })
	f.runFollower(ctx, &work, follower, log)
	close(asked)
	log.Info("serving dockerd", "socket", listen, "rules", f.rules)
	log.Warn("current Docker engines pass BuildKit's gRPC requests to the builder without asking any plugin, so a revoked client can still build",
		"hint", "only `holdfast proxy`, in place of dockerd's TLS port, prevents that")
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

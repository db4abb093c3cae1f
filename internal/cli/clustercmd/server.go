package clustercmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/backupplan"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/contexts"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/server/failover"
	"holdfast.dev/holdfast/internal/server/gctune"
	"holdfast.dev/holdfast/internal/server/logs"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/server/node"
)

// serverFlags holds the flags of `holdfast server`. All other settings are available only in the
// configuration file.
type serverFlags struct {
	file                        string
	listenClient, listenPeer    string
	listenPublic, listenMetrics string
	listenConsul, listenPKI     string
	listenProbe                 string
	listenCFSSL                 []string
	printConfig                 bool
}

// NewServer returns the command `holdfast server`.
func NewServer() *cobra.Command {
	c := config.Server()
	var f serverFlags
	var s serviceFlags
	cmd := &cobra.Command{
		Use:   "server",
		Short: "Start a member with mutual TLS and encryption at rest",
		Long: `Start a secure cluster member. With an empty data directory, the member creates
its own certificate authority (CA). The member uses TLS on every port, requires
mutual TLS on every port that serves data, and encrypts all data at rest. The
member also writes a client context for the current user, so "holdfast ctl" and
"holdfast status" require no further configuration.

To add a member, run "holdfast token create" on an existing member, and start
the new member with that token.

The default ports are:

  2379  clients
  2380  peers
  2378  public: root certificate, joining, liveness checks and CRLs

Consul service discovery, CFSSL, the PKI endpoints, probes and a separate
metrics port are enabled only by their --listen-... flags.

The key encryption key (KEK) for the data directory is stored in the user's
configuration directory, unless --seal-kek specifies another location.

All settings can be stored in a YAML file (--config), which is parsed strictly.
Flags take precedence over values in the file. --print-config validates the
effective configuration and prints every key and its value in the same format.`,
		Args: cobra.NoArgs,
		Example: `  # Bootstrap a cluster, or restart this member.
  holdfast server

  # Join a cluster with a token from "holdfast token create".
  holdfast server --join-file token

  # As root on a host with the package, after the quorum is lost permanently:
  holdfast server --service --force-new-cluster

  # Set the service's data aside and join a cluster as a new member:
  holdfast server --service --join-file token`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			switch {
			case s.service:
				return s.change(cmd, c)
			case s.checkKey:
				return runKeyCheck(cmd, c, &f)
			case s.replace:
				return ErrReplaceAlone
			}
			return runServer(cmd, c, &f, s.orStandby)
		},
	}
	f.define(cmd.Flags(), c)
	s.define(cmd.Flags())
	cmd.SetFlagErrorFunc(serverFlagError)
	return cmd
}

// etcdFlagConfigKeys maps etcd's tuning flags to the corresponding keys in the configuration file.
var etcdFlagConfigKeys = map[string]string{
	"auto-compaction-mode": "compaction.mode", "auto-compaction-retention": "compaction.retention",
	"compaction-batch-limit": "compaction.batch-limit", "compaction-sleep-interval": "compaction.sleep-interval",
	"quota-backend-bytes": "limits.quota-bytes", "disk-reserve-bytes": "limits.reserve-bytes", "max-request-bytes": "limits.max-request-bytes",
	"max-txn-ops": "limits.max-txn-ops", "max-concurrent-streams": "limits.max-concurrent-streams",
	"heartbeat-interval": "raft.heartbeat", "election-timeout": "raft.election", "max-learners": "raft.max-learners",
	"snapshot-count": "raft.snapshot-count", "snapshot-catchup-entries": "raft.snapshot-catchup-entries",
	"enable-pprof": "web.pprof", "metrics": "web.metrics-level",
}

// serverFlagError converts a flag error to a usage error. If the unknown flag is an etcd flag, the
// error names the corresponding configuration key.
func serverFlagError(_ *cobra.Command, err error) error {
	if unknown, ok := errors.AsType[*pflag.NotExistError](err); ok {
		if section, key, ok := strings.Cut(etcdFlagConfigKeys[unknown.GetSpecifiedName()], "."); ok {
			err = fmt.Errorf("%w: this is a flag of `holdfast etcd`; set `%s: {%s: VALUE}` in the --config file instead", err, section, key)
		}
	}
	return cmdutil.UsageError(err)
}

// define registers the flags. Each flag that is bound to a field of c must also be handled in load.
func (f *serverFlags) define(fl *pflag.FlagSet, c *config.Config) {
	fl.StringVar(&f.file, "config", "", "YAML configuration file")
	fl.BoolVar(&f.printConfig, "print-config", false, "validate the effective configuration, print it and exit")
	fl.StringVar(&c.Name, "name", c.Name, "name of this member (default: the host name)")
	fl.Lookup("name").DefValue = "" // the help becomes a man page, so it must not depend on the host
	fl.StringVar(&c.DataDir, "data-dir", c.DataDir, "path to the data directory")
	fl.StringVar(&c.Datacenter, "datacenter", "", "name of the cluster in Consul's API and in DNS; fixed when the cluster is created (default: HOLDFAST_DATACENTER, the cluster's name, or dc1)")
	fl.StringVar(&c.Domain, "domain", "", "DNS domain of the service catalog; fixed when the cluster is created (default: HOLDFAST_DOMAIN, the cluster's domain, or consul)")
	fl.StringVar(&c.Join, "join", "", "join token for an existing cluster (prefer --join-file or HOLDFAST_JOIN, because arguments are visible to other users)")
	fl.StringVar(&c.JoinFile, "join-file", "", "file containing the join token; not needed after the member has joined")
	fl.StringVar(&c.Bootstrap.InitialCluster, "peers", "", "peer URLs of the other members (NAME=https://HOST:2380,...); required only if all members have moved to new addresses at the same time")
	fl.StringVar(&f.listenClient, "listen-client", c.Listen.Client.String(), "URLs to listen on for client traffic")
	fl.StringVar(&f.listenPeer, "listen-peer", c.Listen.Peer.String(), "URLs to listen on for peer traffic")
	fl.StringVar(&f.listenPublic, "listen-public", c.Listen.Public.String(), "URLs to listen on for public requests, such as joining")
	fl.StringVar(&f.listenMetrics, "listen-metrics", "", "URLs to listen on for /metrics and /health; accepts http on loopback addresses only")
	fl.StringVar(&f.listenConsul, "listen-consul", "", "URLs to listen on for Consul's HTTP API, with mutual TLS (default: disabled)")
	fl.StringVar(&f.listenPKI, "listen-pki", "", "http:// URLs that serve CRLs, CA certificates and OCSP without authentication (default: disabled)")
	fl.StringVar(&f.listenProbe, "listen-probe", "", "http:// URLs that answer /livez and /readyz with a status code, without authentication (default: disabled)")
	fl.StringVar(&c.Listen.DNS, "listen-dns", "", "HOST:PORT on which to serve the catalog over DNS (default: disabled)")
	fl.StringVar(&c.Listen.Gossip, "listen-gossip", "", "HOST:PORT for encrypted gossip with other members and agents (default: disabled)")
	fl.StringVar(&c.Listen.AdminSocket, "admin-socket", "", "path of the Unix socket for local admins, or off (default: a socket in the user's configuration directory)")
	fl.StringVar(&c.Listen.AdminGroup, "admin-group", "", "group whose members are admins on the admin socket, in addition to root and the member's user")
	fl.StringVar(&c.Auth.AdminKey, "admin-key", c.Auth.AdminKey, "whether to write an admin key for the client context: file, none (use the admin socket) or auto (file, until the key is removed)")
	fl.BoolVar(&c.Auth.PasswordClients, "password-clients", false, "insecure: let clients without a certificate log in to the etcd API with a password")
	fl.StringArrayVar(&f.listenCFSSL, "listen-cfssl", nil, "serve a CA as the external CA of a Docker swarm, specified as NAME=URL (repeatable)")
	fl.StringVar(&c.Advertise.Host, "advertise-host", "", "hostname or IP address to advertise to other hosts and include in the member's certificates (default: the host's first address)")
	fl.StringVar(&c.Seal.KEK, "seal-kek", "", "location of the key encryption key (KEK): file:PATH, env:VARIABLE, passphrase-file:PATH, recovery-file:PATH, credential:NAME, kms:SOCKET, transit:URL or tpm:DEVICE")
	fl.StringVar(&c.Seal.EncryptionConfig, "encryption-provider-config", "", "path to a Kubernetes EncryptionConfiguration file that applies to all members; restarting without this flag removes this member's configuration")
	fl.StringVar(&c.Seal.EncryptionPrefix, "encryption-etcd-prefix", c.Seal.EncryptionPrefix, "key prefix to which the EncryptionConfiguration applies")
	fl.StringArrayVar(&c.Audit.To, "audit-to", nil, "destination to stream the audit log to: syslog:, syslog+tls://HOST:PORT, file:///PATH or https://HOST/PATH (repeatable)")
	cmdutil.DurationVar(fl, (*time.Duration)(&c.TLS.StaleTrust), "stale-trust", 0, "maximum time without a leader before the member treats its revocation data as stale and serves only admins and health checks; 0 means no limit")
	fl.StringVar(&c.SkipEntry, "skip-entry", "", "Raft log entry (INDEX:HASH) to skip because it causes members to crash; must be set once on every member")
	fl.BoolVar(&c.Bootstrap.ForceNewCluster, "force-new-cluster", false, "force a new single-member cluster from this member's data after permanent quorum loss; applied only once, and rejected if another member is reachable")
	fl.StringVar(&c.Tracing.Endpoint, "tracing-endpoint", "", "send OpenTelemetry request traces to this collector (OTLP over gRPC): https://HOST:4317, or http:// on this host (default: disabled)")
	fl.UintVar(&c.Tracing.SamplingRate, "tracing-sampling-rate", 0, "number of requests to sample per million; requests that are part of a client's trace are always sampled")
	fl.StringVar(&c.Log.Level, "log-level", c.Log.Level, "log level: debug, info, warn or error")
	fl.StringVar(&c.Log.Format, "log-format", c.Log.Format, "log format: text or json")
}

func runServer(cmd *cobra.Command, c *config.Config, f *serverFlags, orStandby bool) error {
	final, log, err := f.prepare(cmd, c)
	if err != nil || log == nil {
		return err
	}
	env := member.System(log.Logger)
	env.ServerCommand = true
	if cmdutil.IsTerminal(os.Stderr) && final.Cluster.Backup.To == "" { // otherwise the backup recovery code is enough
		env.ShowRecoveryCode = func(code string) { cmdutil.ShowRecoveryCode(cmd.ErrOrStderr(), code) }
	}
	if isStandby, _ := failover.HoldsStandby(final.DataDir); isStandby && orStandby && !final.Bootstrap.ForceNewCluster {
		return errors.Join(runStandby(cmd.Context(), final, log, nil, false), log.Close())
	}
	return errors.Join(supervised(cmd.Context(), final, env, serve), log.Close())
}

// prepare validates the configuration and opens the log for a member that is about to start. With
// --print-config, prepare prints the configuration and returns a nil log.
func (f *serverFlags) prepare(cmd *cobra.Command, c *config.Config) (*config.Config, *logs.Log, error) {
	final, err := f.loadWithEnv(cmd, c)
	if err != nil {
		return nil, nil, err
	}
	warnings, err := final.Validate()
	if err != nil {
		return nil, nil, cmdutil.UsageError(err)
	}
	if f.printConfig {
		trial := final.Log
		trial.Outputs = []string{"stderr"} // validate the level and format without creating a file
		if _, err := logs.Open(trial, logs.Streams{Stderr: io.Discard}); err != nil {
			return nil, nil, cmdutil.UsageError(err)
		}
		more, err := checkClusterFiles(final.Cluster)
		if err != nil {
			return nil, nil, cmdutil.UsageError(err)
		}
		for _, w := range append(warnings, more...) {
			fmt.Fprintln(cmd.ErrOrStderr(), "warning:", w)
		}
		data, err := final.YAML()
		if err == nil {
			_, err = cmd.OutOrStdout().Write(data)
		}
		return final, nil, err
	}
	userDir, _ := contexts.UserDir() // empty if the user has none
	if err := final.CheckDataDir(userDir, cmd.Flags().Changed("data-dir")); err != nil {
		return nil, nil, err
	}
	log, err := logs.Open(final.Log, logs.Streams{Stdout: cmdutil.LogOutput(cmd.OutOrStdout()), Stderr: cmdutil.LogOutput(cmd.ErrOrStderr())})
	if err != nil {
		return nil, nil, cmdutil.UsageError(err)
	}
	for _, w := range warnings {
		log.Warn(w)
	}
	cmdutil.SurviveHangup()
	return final, log, nil
}

// checkClusterFiles validates the join secret and the backup settings, which a member reads only
// after it has started. A secret that this user cannot read causes only a warning.
func checkClusterFiles(c config.Cluster) (warnings []string, err error) {
	if c.Backup.PublicKey != "" {
		if _, err := backupfile.ParsePublicKey(c.Backup.PublicKey); err != nil {
			return nil, fmt.Errorf("cluster.backup.public-key: %w", err)
		}
	}
	if c.Backup.To != "" {
		if err := backup.CheckConfigured(c.Backup.To); err != nil {
			return nil, fmt.Errorf("cluster.backup.to: %s", backupplan.Reason(err))
		}
	}
	if c.SecretFile == "" {
		return nil, nil
	}
	text, err := userfile.ReadSecret(c.SecretFile)
	if errors.As(err, new(*fs.PathError)) {
		return []string{fmt.Sprintf("cluster.secret-file was not checked: %v", err)}, nil
	}
	if err == nil {
		_, err = certs.ParseJoinSecret(text)
	}
	if err != nil {
		return nil, fmt.Errorf("cluster.secret-file %s: %w", c.SecretFile, err)
	}
	return nil, nil
}

// loadWithEnv is like load, but also applies this process's environment.
func (f *serverFlags) loadWithEnv(cmd *cobra.Command, flags *config.Config) (*config.Config, error) {
	c, err := f.load(cmd, flags)
	if err != nil {
		return nil, err
	}
	if err := cmdutil.ExpandConfig(cmd, c); err != nil {
		return nil, cmdutil.UsageError(err)
	}
	c.Datacenter, c.Domain = cmp.Or(c.Datacenter, os.Getenv("HOLDFAST_DATACENTER")), cmp.Or(c.Domain, os.Getenv("HOLDFAST_DOMAIN"))
	variable, isSet := os.LookupEnv("HOLDFAST_JOIN")
	if c.Join == "" && c.JoinFile == "" {
		c.Join = variable
	}
	c.MustJoin = c.MustJoin || isSet
	return c, nil
}

// load reads the configuration file and applies the given flags on top of it.
func (f *serverFlags) load(cmd *cobra.Command, flags *config.Config) (*config.Config, error) {
	c := config.Server()
	if f.file != "" {
		if err := c.ReadFile(f.file); err != nil {
			return nil, cmdutil.UsageError(err)
		}
	}
	set := func(name string, to *string, from string) {
		if cmd.Flags().Changed(name) {
			*to = from
		}
	}
	set("name", &c.Name, flags.Name)
	set("data-dir", &c.DataDir, flags.DataDir)
	set("datacenter", &c.Datacenter, flags.Datacenter)
	set("domain", &c.Domain, flags.Domain)
	set("join", &c.Join, flags.Join)
	set("join-file", &c.JoinFile, flags.JoinFile)
	set("peers", &c.Bootstrap.InitialCluster, flags.Bootstrap.InitialCluster)
	if _, err := config.ParseInitialCluster(c.Bootstrap.InitialCluster); err != nil && c.Bootstrap.InitialCluster != "" {
		return nil, cmdutil.UsageError(fmt.Errorf("--peers: %w", err))
	}
	set("advertise-host", &c.Advertise.Host, flags.Advertise.Host)
	set("listen-dns", &c.Listen.DNS, flags.Listen.DNS)
	set("listen-gossip", &c.Listen.Gossip, flags.Listen.Gossip)
	set("admin-socket", &c.Listen.AdminSocket, flags.Listen.AdminSocket)
	set("admin-group", &c.Listen.AdminGroup, flags.Listen.AdminGroup)
	set("admin-key", &c.Auth.AdminKey, flags.Auth.AdminKey)
	set("seal-kek", &c.Seal.KEK, flags.Seal.KEK)
	set("encryption-provider-config", &c.Seal.EncryptionConfig, flags.Seal.EncryptionConfig)
	set("encryption-etcd-prefix", &c.Seal.EncryptionPrefix, flags.Seal.EncryptionPrefix)
	set("skip-entry", &c.SkipEntry, flags.SkipEntry)
	if cmd.Flags().Changed("password-clients") {
		c.Auth.PasswordClients = flags.Auth.PasswordClients
	}
	if cmd.Flags().Changed("audit-to") {
		c.Audit.To = flags.Audit.To
	}
	if cmd.Flags().Changed("stale-trust") {
		c.TLS.StaleTrust = flags.TLS.StaleTrust
	}
	c.Bootstrap.ForceNewCluster = flags.Bootstrap.ForceNewCluster
	set("tracing-endpoint", &c.Tracing.Endpoint, flags.Tracing.Endpoint)
	if cmd.Flags().Changed("tracing-sampling-rate") {
		c.Tracing.SamplingRate = flags.Tracing.SamplingRate
	}
	set("log-level", &c.Log.Level, flags.Log.Level)
	set("log-format", &c.Log.Format, flags.Log.Format)
	for _, l := range []struct {
		name string
		to   *config.URLs
		from string
	}{{"listen-client", &c.Listen.Client, f.listenClient}, {"listen-peer", &c.Listen.Peer, f.listenPeer},
		{"listen-public", &c.Listen.Public, f.listenPublic}, {"listen-metrics", &c.Listen.Metrics, f.listenMetrics}, {"listen-consul", &c.Listen.Consul, f.listenConsul},
		{"listen-pki", &c.Listen.PKI, f.listenPKI}, {"listen-probe", &c.Listen.Probe, f.listenProbe}} {
		if !cmd.Flags().Changed(l.name) {
			continue
		}
		urls, err := config.ParseURLs(l.from)
		if err != nil {
			return nil, cmdutil.UsageError(fmt.Errorf("--%s: %w", l.name, err))
		}
		*l.to = urls
	}
	if cmd.Flags().Changed("listen-cfssl") {
		c.Listen.CFSSL = map[string]config.URLs{}
	}
	for _, text := range f.listenCFSSL {
		name, list, ok := strings.Cut(text, "=")
		urls, err := config.ParseURLs(list)
		if err != nil || !ok || name == "" {
			return nil, cmdutil.UsageError(errors.Join(fmt.Errorf("--listen-cfssl: %q is not NAME=URL", text), err))
		}
		c.Listen.CFSSL[name] = append(c.Listen.CFSSL[name], urls...)
	}
	c.MustJoin = cmd.Flags().Changed("join") || cmd.Flags().Changed("join-file")
	return c, nil
}

// serve runs a member until ctx is canceled or the member stops. If the member stops in order to
// join another cluster, serve restarts the member.
func serve(ctx context.Context, c *config.Config, env member.Env) error {
	defer gctune.Pace()()
	defer env.Jobs.KeepSpare()()
	for {
		n, err := node.Start(ctx, c, env)
		if err != nil && ctx.Err() != nil { // a real failure will recur at the next start
			env.Log.Info("stopped during startup", "error", err)
			return nil
		}
		if err != nil {
			return err
		}
		if err := AwaitMember(ctx, n, env.Log); !errors.Is(err, member.ErrStartAgain) {
			return err
		}
		if ctx.Err() != nil {
			return nil // stopped in the meantime; the next start resumes the join
		}
	}
}

// AwaitMember waits until the member has stopped. Canceling ctx stops the member.
func AwaitMember(ctx context.Context, n *node.Node, log *slog.Logger) error {
	go n.RestartWithAddress()
	ready := n.Ready()
	for {
		select {
		case <-ready:
			ready = nil
			cmdutil.NotifySystemd("READY=1")
			if n.Env.Waiting != nil {
				cmdutil.NotifySystemd("STATUS=") // the member no longer waits
			}
			gctune.ReleaseStartup()
		case <-n.Stopping():
			return awaitShutdown(n, log)
		case <-ctx.Done():
			cmdutil.NotifySystemd("STOPPING=1")
			stop, cancel := node.StopContext()
			defer cancel()
			return n.Stop(stop)
		}
	}
}

// awaitShutdown waits for a member that is shutting down on its own. The wait has a timeout, so
// that an unresponsive disk cannot keep the process alive.
func awaitShutdown(n *node.Node, log *slog.Logger) error {
	select {
	case <-n.Done():
	case <-time.After(10 * time.Second):
		return errors.New("the member is exiting after a failure; timed out closing its files")
	}
	err := n.Wait()
	if errors.Is(err, node.ErrRemoved) {
		log.Warn("the member has been permanently removed from the cluster", "hint", "an admin removed it, or another host replaced it. To rejoin, move its data directory aside and join as a new member. "+
			"Keep that directory, because it may contain writes that a forced recovery has lost (docs/cluster/membership.md#bring-back-a-replaced-member)")
		return nil
	}
	return err
}

package clustercmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/server/gctune"
	"holdfast.dev/holdfast/internal/server/logs"
	"holdfast.dev/holdfast/internal/server/node"
)

// serverFlags are the few flags of `holdfast server`; everything else is in the configuration file.
type serverFlags struct {
	file                        string
	listenClient, listenPeer    string
	listenPublic, listenMetrics string
	listenConsul, listenPKI     string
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
		Long: `Start a secured member. With an empty data directory it creates its own certificate authority. It uses TLS on every port, and
mutual TLS on every port that serves data, seals everything on disk, and writes a client context for the user who started it, so
that "holdfast ctl" and "holdfast status" work at once.

A second member needs a token that "holdfast token create" prints on the first one.

Ports: 2379 clients, 2380 members, 2378 public (the root certificate, joining, liveness, revocation lists). Consul's discovery,
CFSSL, signed objects and separate metrics are served only if a --listen-... flag is given. The key for the data directory is in the
user's configuration directory, unless --seal-kek sets another place.

All settings can be in one strict YAML file (--config); flags override the file. --print-config checks the effective
configuration and prints it in that format, every key with its value.`,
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

// keysOfEtcdFlags has the keys of the configuration file for the flags with which etcd is tuned.
var keysOfEtcdFlags = map[string]string{
	"auto-compaction-mode": "compaction.mode", "auto-compaction-retention": "compaction.retention",
	"compaction-batch-limit": "compaction.batch-limit", "compaction-sleep-interval": "compaction.sleep-interval",
	"quota-backend-bytes": "limits.quota-bytes", "disk-reserve-bytes": "limits.reserve-bytes", "max-request-bytes": "limits.max-request-bytes",
	"max-txn-ops": "limits.max-txn-ops", "max-concurrent-streams": "limits.max-concurrent-streams",
	"heartbeat-interval": "raft.heartbeat", "election-timeout": "raft.election", "max-learners": "raft.max-learners",
	"snapshot-count": "raft.snapshot-count", "snapshot-catchup-entries": "raft.snapshot-catchup-entries",
	"enable-pprof": "web.pprof", "metrics": "web.metrics-level",
}

// serverFlagError says where `holdfast server` has a setting that was given as a flag of etcd.
func serverFlagError(_ *cobra.Command, err error) error {
	var unknown *pflag.NotExistError
	if errors.As(err, &unknown) {
		if section, key, ok := strings.Cut(keysOfEtcdFlags[unknown.GetSpecifiedName()], "."); ok {
			err = fmt.Errorf("%w: that is a flag of `holdfast etcd`; here write `%s: {%s: VALUE}` into the file of --config", err, section, key)
		}
	}
	return cmdutil.UsageError(err)
}

// define defines the flags. One that stands in c also needs a line in load.
func (f *serverFlags) define(fl *pflag.FlagSet, c *config.Config) {
	fl.StringVar(&f.file, "config", "", "YAML configuration file")
	fl.BoolVar(&f.printConfig, "print-config", false, "check the effective configuration, print it and exit")
	fl.StringVar(&c.Name, "name", c.Name, "this member's name (default: the host's)")
	fl.Lookup("name").DefValue = "" // the help must not depend on the host: it becomes a man page
	fl.StringVar(&c.DataDir, "data-dir", c.DataDir, "the data directory")
	fl.StringVar(&c.Join, "join", "", "join token of an existing cluster (better: --join-file or HOLDFAST_JOIN, because other users can see arguments)")
	fl.StringVar(&c.JoinFile, "join-file", "", "file with the join token; after joining it is not needed any more")
	fl.StringVar(&c.Bootstrap.InitialCluster, "peers", "", "present addresses of the other members, needed only if all have moved at once: NAME=https://HOST:2380,...")
	fl.StringVar(&f.listenClient, "listen-client", c.Listen.Client.String(), "URLs for clients")
	fl.StringVar(&f.listenPeer, "listen-peer", c.Listen.Peer.String(), "URLs for members")
	fl.StringVar(&f.listenPublic, "listen-public", c.Listen.Public.String(), "URLs for joining")
	fl.StringVar(&f.listenMetrics, "listen-metrics", "", "URLs for /metrics and /health; http on loopback addresses only")
	fl.StringVar(&f.listenConsul, "listen-consul", "", "URLs for Consul's HTTP API, over mutual TLS (default: not served)")
	fl.StringVar(&f.listenPKI, "listen-pki", "", "http:// URLs for revocation lists, certificates of authorities and OCSP, for everybody (default: not served)")
	fl.StringVar(&c.Listen.DNS, "listen-dns", "", "HOST:PORT for serving the catalog over DNS (default: not served)")
	fl.StringVar(&c.Listen.Gossip, "listen-gossip", "", "HOST:PORT for encrypted gossip with the other members and with agents (default: none)")
	fl.StringArrayVar(&f.listenCFSSL, "listen-cfssl", nil, "NAME=URL: serve the certificate authority NAME to a Docker swarm as its external CA; may be given several times")
	fl.StringVar(&c.Advertise.Host, "advertise-host", "", "name or address of this host for others; it is added to the certificates (default: the host's first address)")
	fl.StringVar(&c.Seal.KEK, "seal-kek", "", "place of the sealing key: file:PATH, env:VARIABLE, passphrase-file:PATH, recovery-file:PATH, credential:NAME")
	fl.StringVar(&c.Seal.EncryptionConfig, "encryption-provider-config", "", "Kubernetes EncryptionConfiguration for encrypting values (in force on all members; without the flag this member withdraws its own)")
	fl.StringVar(&c.Seal.EncryptionPrefix, "encryption-etcd-prefix", c.Seal.EncryptionPrefix, "prefix of the keys that the EncryptionConfiguration covers")
	fl.StringArrayVar(&c.Audit.To, "audit-to", nil, "where the audit record is sent as it grows: syslog:, syslog+tls://HOST:PORT, file:///PATH, https://HOST/PATH; may be given several times")
	cmdutil.DurationVar(fl, &c.TLS.StaleTrust, "stale-trust", 0, "after this time without a leader, in which it hears of no revocation, the member answers only admins and health checks; 0: no limit")
	fl.StringVar(&c.SkipEntry, "skip-entry", "", "INDEX:HASH of a log entry at which members crash: it is skipped; needed for one start of every member")
	fl.BoolVar(&c.Bootstrap.ForceNewCluster, "force-new-cluster", false, "continue with the data of this member alone, because most members are lost for good; it counts once, and is refused while another member answers")
	fl.StringVar(&c.Tracing.Endpoint, "tracing-endpoint", "", "send OpenTelemetry traces of requests to this collector (OTLP over gRPC): https://HOST:4317, or http:// on this host (default: none)")
	fl.UintVar(&c.Tracing.SamplingRate, "tracing-sampling-rate", 0, "how many of a million requests begin a trace; those that are part of a client's trace are recorded anyway")
	fl.StringVar(&c.Log.Level, "log-level", c.Log.Level, "debug, info, warn or error")
	fl.StringVar(&c.Log.Format, "log-format", c.Log.Format, "text or json")
}

func runServer(cmd *cobra.Command, c *config.Config, f *serverFlags, orStandby bool) error {
	final, log, err := f.begin(cmd, c)
	if err != nil || log == nil {
		return err
	}
	env := node.System(log.Logger)
	if cmdutil.IsTerminal(os.Stderr) {
		env.ShowRecoveryCode = func(code string) { cmdutil.ShowRecoveryCode(cmd.ErrOrStderr(), code) }
	}
	if isStandby, _ := node.HoldsStandby(final.DataDir); isStandby && orStandby && !final.Bootstrap.ForceNewCluster {
		return errors.Join(runStandby(cmd.Context(), final, log, nil, false), log.Close())
	}
	return errors.Join(serve(cmd.Context(), final, env), log.Close())
}

// begin returns the configuration and the log of a member that is to be started. The log is nil if the configuration was only to be printed.
func (f *serverFlags) begin(cmd *cobra.Command, c *config.Config) (*config.Config, *logs.Log, error) {
	final, err := f.finish(cmd, c)
	if err != nil {
		return nil, nil, err
	}
	warnings, err := final.Validate()
	if err != nil {
		return nil, nil, cmdutil.UsageError(err)
	}
	if f.printConfig {
		trial := final.Log
		trial.Outputs = []string{"stderr"} // checks level and format without creating a file
		if _, err := logs.Open(trial, logs.Streams{Stderr: io.Discard, Now: time.Now}); err != nil {
			return nil, nil, cmdutil.UsageError(err)
		}
		for _, w := range warnings {
			fmt.Fprintln(cmd.ErrOrStderr(), "warning:", w)
		}
		data, err := final.YAML()
		if err == nil {
			_, err = cmd.OutOrStdout().Write(data)
		}
		return final, nil, err
	}
	log, err := logs.Open(final.Log, logs.Streams{Stdout: cmd.OutOrStdout(), Stderr: cmd.ErrOrStderr(), Now: time.Now})
	if err != nil {
		return nil, nil, cmdutil.UsageError(err)
	}
	for _, w := range warnings {
		log.Warn(w)
	}
	return final, log, nil
}

// finish is like load, but also applies this process's environment.
func (f *serverFlags) finish(cmd *cobra.Command, flags *config.Config) (*config.Config, error) {
	c, err := f.load(cmd, flags)
	if err != nil {
		return nil, err
	}
	if err := cmdutil.ExpandConfig(cmd, c); err != nil {
		return nil, cmdutil.UsageError(err)
	}
	variable, there := os.LookupEnv("HOLDFAST_JOIN")
	if c.Join == "" && c.JoinFile == "" {
		c.Join = variable
	}
	c.MustJoin = c.MustJoin || there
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
	set("join", &c.Join, flags.Join)
	set("join-file", &c.JoinFile, flags.JoinFile)
	set("peers", &c.Bootstrap.InitialCluster, flags.Bootstrap.InitialCluster)
	if _, err := config.ParseInitialCluster(c.Bootstrap.InitialCluster); err != nil && c.Bootstrap.InitialCluster != "" {
		return nil, cmdutil.UsageError(fmt.Errorf("--peers: %w", err))
	}
	set("advertise-host", &c.Advertise.Host, flags.Advertise.Host)
	set("listen-dns", &c.Listen.DNS, flags.Listen.DNS)
	set("listen-gossip", &c.Listen.Gossip, flags.Listen.Gossip)
	set("seal-kek", &c.Seal.KEK, flags.Seal.KEK)
	set("encryption-provider-config", &c.Seal.EncryptionConfig, flags.Seal.EncryptionConfig)
	set("encryption-etcd-prefix", &c.Seal.EncryptionPrefix, flags.Seal.EncryptionPrefix)
	set("skip-entry", &c.SkipEntry, flags.SkipEntry)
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
		{"listen-pki", &c.Listen.PKI, f.listenPKI}} {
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

// serve runs a member until ctx ends or the member stops by itself. A member that joins another cluster is started again for that.
func serve(ctx context.Context, c *config.Config, env node.Env) error {
	defer gctune.Pace()()
	for {
		n, err := node.Start(ctx, c, env)
		if err != nil && ctx.Err() != nil { // if it was a fault, the next start meets it again
			env.Log.Info("stopped during the start", "error", err)
			return nil
		}
		if err != nil {
			return err
		}
		if err := AwaitMember(ctx, n, env.Log); !errors.Is(err, node.ErrStartAgain) {
			return err
		}
		if ctx.Err() != nil {
			return nil // stopped meanwhile: the next start goes on
		}
	}
}

// AwaitMember waits until the member has stopped. When ctx ends, it stops the member.
func AwaitMember(ctx context.Context, n *node.Node, log *slog.Logger) error {
	ready := n.Ready()
	for {
		select {
		case <-ready:
			ready = nil
			cmdutil.NotifySystemd("READY=1")
		case <-n.Ending():
			return ended(n, log)
		case <-ctx.Done():
			cmdutil.NotifySystemd("STOPPING=1")
			stop, cancel := node.StopContext()
			defer cancel()
			return n.Stop(stop)
		}
	}
}

// ended waits for a member that stops by itself, but not for ever: a disk that does not answer must not keep the process alive.
func ended(n *node.Node, log *slog.Logger) error {
	select {
	case <-n.Done():
	case <-time.After(10 * time.Second):
		return errors.New("the member ends because of a fault, and closing its files does not return")
	}
	err := n.Wait()
	if errors.Is(err, node.ErrRemoved) {
		log.Warn("the member has been permanently removed from the cluster; to come back, move its data directory away and join as a new member",
			"hint", "somebody has removed it, or another host has taken its place while it did not answer (\"A member was replaced that was only switched off\" in docs/cluster/troubleshooting.md). "+
				"Keep the directory that you move away. If the cluster was forced to go on without this member (--force-new-cluster), it may hold the last writes, which the cluster has lost")
		return nil
	}
	return err
}

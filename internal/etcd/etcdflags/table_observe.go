package etcdflags

import (
	"fmt"
	"time"
)

func observeFlags() []flagSpec {
	return []flagSpec{
		{name: "enable-pprof", section: profile, class: honoured, usage: `Enable runtime profiling data via HTTP server, under "/debug/pprof/".`, bind: func(c *cfg) binding { return boolean(&c.Web.Pprof) }},
		{name: "metrics", section: profile, class: honoured, usage: "Set level of detail for exported metrics, 'basic' or 'extensive'.", bind: func(c *cfg) binding { return text(&c.Web.MetricsLevel) }},
		{name: "listen-metrics-urls", section: profile, class: honoured, usage: "List of URLs to listen on for the /metrics and /health endpoints. For https, the client URL TLS info is used.", bind: func(c *cfg) binding { return urlList(&c.Listen.Metrics) }},

		{name: "logger", section: logging, class: ignored, def: "zap", free: loggerWords, usage: "Ignored: only the zap format is supported.", why: "--logger has no effect: logs always use the zap format"},
		{name: "log-outputs", section: logging, class: honoured, usage: "Comma-separated list of 'stdout', 'stderr', 'default' (stderr) and files. 'systemd/journal' is treated as stderr, which systemd sends to the journal.", bind: func(c *cfg) binding { return list(&c.Log.Outputs) }},
		{name: "log-level", section: logging, class: honoured, usage: "Configures log level. Only supports debug, info, warn, error, panic, or fatal, in lower or upper case.", bind: func(c *cfg) binding { return text(&c.Log.Level) }},
		{name: "log-format", section: logging, class: honoured, usage: "Configures log format. Only supports json, console.", bind: func(c *cfg) binding { return text(&c.Log.Format) }},
		{name: "enable-log-rotation", section: logging, class: honoured, usage: "Enable log rotation of a single log-outputs file target.", bind: func(c *cfg) binding { return boolean(&c.Log.Rotate) }},
		{name: "log-rotation-config-json", section: logging, class: honoured, usage: "Configures log rotation if enabled: maxsize (MB), maxage (days, 0=no limit), maxbackups (0=no limit), localtime, compress (gzip).", bind: func(c *cfg) binding { return text(&c.Log.Rotation) }},
		{name: "warning-unary-request-duration", section: logging, class: honoured, usage: "Set time duration after which a warning is logged if a unary request takes more than this duration.", bind: func(c *cfg) binding { return duration(&c.Checks.WarnUnary) }},

		{name: "enable-distributed-tracing", section: tracing, class: honoured, usage: "Enable distributed tracing using OpenTelemetry protocol.", bind: func(c *cfg) binding { return boolean(&c.Tracing.Enabled) }},
		{name: "distributed-tracing-address", section: tracing, class: honoured, usage: "Address (host:port) of the collector, which must accept OTLP over gRPC without TLS.", bind: func(c *cfg) binding { return text(&c.Tracing.Endpoint) }},
		{name: "distributed-tracing-service-name", section: tracing, class: honoured, usage: "Service name reported in spans. Must be the same on all members.", bind: func(c *cfg) binding { return text(&c.Tracing.ServiceName) }},
		{name: "distributed-tracing-instance-id", section: tracing, class: honoured, usage: "Instance ID that identifies this member in spans.", bind: func(c *cfg) binding { return text(&c.Tracing.InstanceID) }},
		{name: "distributed-tracing-sampling-rate", section: tracing, class: honoured, usage: "Number of requests to sample per million. Requests that are part of a client's trace are always recorded.", bind: func(c *cfg) binding { return number(&c.Tracing.SamplingRate) }},
	}
}

func loggerWords() *unbound {
	return &unbound{check: func(s string) error {
		switch s {
		case "zap":
			return nil
		case "capnslog":
			return fmt.Errorf("--logger=capnslog is removed in v3.5")
		}
		return fmt.Errorf("unknown logger option %q", s)
	}}
}

func featureFlags() []flagSpec {
	return []flagSpec{
		{name: "corrupt-check-time", section: features, class: honoured, usage: "Duration of time between cluster corruption check passes (0 to disable).", bind: func(c *cfg) binding { return duration(&c.Checks.CorruptCheckInterval) }},
		{name: "compact-hash-check-time", section: features, class: ignored, def: "1m0s", free: positiveDuration, usage: "Ignored: use --corrupt-check-time, which does not depend on compaction.", why: "--compact-hash-check-time has no effect: --corrupt-check-time compares the members at a common revision"},
		{name: "compaction-batch-limit", section: features, class: honoured, usage: "Number of rows processed in each compaction batch. If neither this flag nor --compaction-sleep-interval is set, the batch size is 128 rows and grows under heavy write load. If the flag is unset, its value is reported as 1000.", bind: func(c *cfg) binding { return entries(&c.Compaction.BatchLimit, 1000, true) }},
		{name: "compaction-sleep-interval", section: features, class: honoured, usage: "Sleep interval between compaction batches. If unset, compaction sleeps for the duration of the previous batch, and does not sleep when there are no writes. If the flag is unset, its value is reported as 10ms.", bind: func(c *cfg) binding { return shownAs(&c.Compaction.SleepInterval, 10*time.Millisecond) }},
		{name: "watch-progress-notify-interval", section: features, class: honoured, usage: "Duration of periodical watch progress notification.", bind: func(c *cfg) binding { return duration(&c.Watch.ProgressInterval) }},
		{name: "warning-apply-duration", section: features, class: honoured, usage: "Warning is generated if requests take more than this duration.", bind: func(c *cfg) binding { return duration(&c.Checks.WarnApply) }},
		{name: "bootstrap-defrag-threshold-megabytes", section: features, class: ignored, def: "0", free: flagNumber, usage: "Ignored: disk space is reclaimed without defragmentation.", why: "Skipping defragmentation: --bootstrap-defrag-threshold-megabytes has no effect, because disk space is reclaimed in the background"},
		{name: "max-learners", section: features, class: honoured, usage: "Set the max number of learner members allowed in the cluster membership.", bind: func(c *cfg) binding { return number(&c.Raft.MaxLearners) }},
		{name: "downgrade-check-time", section: features, class: ignored, def: "5s", free: flagDuration, usage: "Ignored: downgrades are coordinated through the replicated feature level.", why: "--downgrade-check-time has no effect: members follow the replicated feature level"},
		{name: "snapshot-catchup-entries", section: features, class: honoured, usage: "Number of entries retained after log truncation so that a slow follower can catch up. If unset, up to 128 MiB of entries are retained, and the flag's value is reported as 5000.", bind: func(c *cfg) binding { return entries(&c.Raft.CatchUpEntries, 5000, false) }},

		{name: "unsafe-no-fsync", section: unsafe, class: ignored, quiet: true, def: "false", free: flagBool, usage: "Ignored: acknowledged writes are always durable.", why: "--unsafe-no-fsync has no effect: acknowledged writes are always durable; for a disposable cluster, put the data directory on a tmpfs"},
		{name: "force-new-cluster", section: unsafe, class: honoured, usage: "Force the creation of a new one-member cluster from this member's data. The flag takes effect only once. Startup fails if another member is reachable.", bind: func(c *cfg) binding { return boolean(&c.Bootstrap.ForceNewCluster) }},
	}
}

func positiveDuration() *unbound {
	return &unbound{check: func(s string) error {
		if err := isDuration(s); err != nil {
			return err
		}
		if s == "0" || s == "0s" || s[0] == '-' {
			return fmt.Errorf("--compact-hash-check-time must be >0 (set to %v)", s)
		}
		return nil
	}}
}

func ownFlags() []flagSpec {
	return []flagSpec{
		{name: "config-file", section: own, class: action, usage: "Path to the server configuration file, in etcd's format. If set, etcd's other flags and ETCD_* variables are ignored, and Holdfast's own override the file."},
		{name: "version", section: own, class: action, usage: "Print the version and exit."},
		{name: "seal-kek", section: own, class: honoured, usage: "Location of the key encryption key (KEK) for the data directory: file:PATH, env:VARIABLE, passphrase-file:PATH, credential:NAME, recovery-file:PATH, kms:SOCKET, transit:URL or tpm:DEVICE (default: file:DATA-DIR.kek; required if the data directory is a mount point).", bind: func(c *cfg) binding { return text(&c.Seal.KEK) }},
		{name: "keep-etcd-files", section: own, class: honoured, usage: "Keep etcd's plaintext directories that were renamed at an import, instead of deleting them after seven days of healthy service.", bind: func(c *cfg) binding { return boolean(&c.Seal.KeepEtcdFiles) }},
		{name: "admin-socket", section: own, class: honoured, usage: "Path of a Unix socket on which root and the member's user can run 'holdfast seal' while the member is running (default: off).", bind: func(c *cfg) binding { return text(&c.Listen.AdminSocket) }},
		{name: "close-expired-connections", section: own, class: honoured, usage: "Close client connections when the client certificate expires. By contrast, etcd keeps connections open after the certificate expires.", bind: func(c *cfg) binding { return boolean(&c.TLS.CloseExpired) }},
		{name: "skip-entry", section: own, class: honoured, usage: "Raft log entry to skip, as INDEX:HASH. To recover from an entry that crashes members, start every member once with this flag.", bind: func(c *cfg) binding { return text(&c.SkipEntry) }},
		{name: "audit-prefixes", section: own, class: honoured, usage: "Comma-separated list of key prefixes whose reads and writes are recorded in the audit log. Values are not recorded.", bind: func(c *cfg) binding { return list(&c.Audit.Prefixes) }},
		{name: "audit-to", section: own, class: honoured, usage: "Comma-separated list of destinations to which the audit log is streamed: syslog:, syslog+tls://HOST:PORT, file:///PATH, https://HOST/PATH (docs/security/audit-log.md).", bind: func(c *cfg) binding { return list(&c.Audit.To) }},
		{name: "disk-reserve-bytes", section: own, class: honoured, usage: "Free disk space threshold for raising the NOSPACE alarm. The alarm is cleared when free space reaches twice this value, or earlier on a small volume. 0 means 128MiB; a negative value disables the check.", bind: func(c *cfg) binding { return size(&c.Limits.ReserveBytes) }},
		{name: "seal-scrub-bytes-per-second", section: own, class: honoured, usage: "Read rate of the background integrity check of all encrypted files (0 to disable).", bind: func(c *cfg) binding { return size(&c.Seal.ScrubBytesPerSecond) }},
	}
}

// legacyFlags returns the flags that etcd ignores silently. Holdfast ignores them with a warning.
func legacyFlags() []flagSpec {
	var flags []flagSpec
	for _, name := range []string{
		"cluster-active-size", "cluster-remove-delay", "cluster-sync-interval", "config", "force", "max-result-buffer",
		"max-retry-attempts", "peer-heartbeat-interval", "peer-election-timeout", "retry-interval", "snapshot", "v", "vv",
		"test.coverprofile", "test.outputdir",
	} {
		flags = append(flags, flagSpec{name: name, class: ignored, free: func() *unbound { return &unbound{bool: true} }, why: "--" + name + " has no effect: it is obsolete, and etcd also ignores it"})
	}
	return flags
}

// alias is the old name of a flag that etcd has renamed. Setting an alias sets the renamed flag and
// logs a warning.
type alias struct{ old, name, gate string }

// aliases returns the experimental flags that etcd 3.7 removed but that existing systemd units may
// still use. An alias with a gate sets that feature gate.
func aliases() []alias {
	var out []alias
	for _, name := range []string{
		"bootstrap-defrag-threshold-megabytes", "compact-hash-check-time", "compaction-batch-limit",
		"compaction-sleep-interval", "corrupt-check-time", "distributed-tracing-address", "distributed-tracing-instance-id",
		"distributed-tracing-sampling-rate", "distributed-tracing-service-name", "downgrade-check-time",
		"enable-distributed-tracing", "max-learners", "memory-mlock", "peer-skip-client-san-verification",
		"snapshot-catchup-entries", "warning-apply-duration", "warning-unary-request-duration",
		"watch-progress-notify-interval",
	} {
		out = append(out, alias{old: "experimental-" + name, name: name})
	}
	return append(out,
		alias{old: "experimental-snapshot-catch-up-entries", name: "snapshot-catchup-entries"},
		alias{old: "experimental-backend-bbolt-freelist-type", name: "backend-bbolt-freelist-type"},
		alias{old: "experimental-initial-corrupt-check", gate: "InitialCorruptCheck"},
		alias{old: "experimental-compact-hash-check-enabled", gate: "CompactHashCheck"},
		alias{old: "experimental-enable-lease-checkpoint", gate: "LeaseCheckpoint"},
		alias{old: "experimental-enable-lease-checkpoint-persist", gate: "LeaseCheckpointPersist"},
		alias{old: "experimental-stop-grpc-service-on-defrag", gate: "StopGRPCServiceOnDefrag"},
		alias{old: "experimental-txn-mode-write-with-shared-buffer", gate: "TxnModeWriteWithSharedBuffer"},
		alias{old: "experimental-set-member-localaddr", gate: "SetMemberLocalAddr"},
	)
}

// removed maps flags from older releases to a message about their replacement. Using a removed flag
// fails with that message. The corresponding environment variable or configuration file key only
// causes a warning, except as described at noteRemovedCAs.
func removed() map[string]string {
	return map[string]string{
		"enable-v2":                "the v2 API was removed in etcd 3.6; move clients to the v3 API",
		"experimental-enable-v2v3": "the v2 API was removed in etcd 3.6; move clients to the v3 API",
		"proxy":                    "the v2 proxy was removed in etcd 3.6; use a TCP load balancer or client-side balancing",
		"proxy-failure-wait":       "the v2 proxy was removed in etcd 3.6",
		"proxy-refresh-interval":   "the v2 proxy was removed in etcd 3.6",
		"proxy-dial-timeout":       "the v2 proxy was removed in etcd 3.6",
		"proxy-write-timeout":      "the v2 proxy was removed in etcd 3.6",
		"proxy-read-timeout":       "the v2 proxy was removed in etcd 3.6",
		"debug":                    "use --log-level=debug",
		"log-package-levels":       "use --log-level",
		"log-output":               "use --log-outputs",
		"ca-file":                  "use --trusted-ca-file and --client-cert-auth",
		"peer-ca-file":             "use --peer-trusted-ca-file and --peer-client-cert-auth",
		"addr":                     "use --advertise-client-urls",
		"bind-addr":                "use --listen-client-urls",
		"peer-addr":                "use --initial-advertise-peer-urls",
		"peer-bind-addr":           "use --listen-peer-urls",
		"peers":                    "use --initial-cluster",
		"peers-file":               "use --initial-cluster",
		"etcd-ca-file":             "use --trusted-ca-file",
		"auto-compaction":          "use --auto-compaction-mode and --auto-compaction-retention",
		"host":                     "use --host-whitelist",
	}
}

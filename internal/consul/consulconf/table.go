package consulconf

import (
	"encoding/json"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/base/config"
)

// class specifies how a key is handled. The zero value is invalid, so a row without a class fails
// the table's test.
type class uint8

const (
	supported   class = iota + 1
	renamed           // honored, with a warning that names the new key
	silent            // accepted silently: the behavior is always on, or Holdfast lacks the feature
	ignored           // accepted with a warning that it has no effect
	refused           // an error, unless the value is listed in key.only
	conditional       // an error if the merged configuration relies on a feature that Holdfast does not have
)

// word returns the name of the class for use in documentation.
func (c class) word() string {
	return map[class]string{supported: "obeyed", renamed: "renamed", silent: "silent", ignored: "no effect", refused: "refused", conditional: "judged"}[c]
}

// key is one row of the table. Nested keys are written with dots.
type key struct {
	name  string
	class class
	what  string                // what a supported key does; for other keys, the reason and the alternative
	bind  func(s *settings) any // returns a pointer to the destination; set for supported, renamed and conditional keys
	only  []any                 // for refused and ignored keys: values accepted silently because they are no-ops in Consul too
}

// settings holds the values of all supported keys. Unset keys have the values from defaults.
type settings struct {
	nodeName, nodeID, datacenter, dataDir  string
	primaryDatacenter                      string
	retryJoinWAN, startJoinWAN             []string
	acl                                    aclSettings
	domain, altDomain                      string
	nodeMeta, taggedAddresses              map[string]string
	server, bootstrap, forceNewCluster     bool
	closeExpired                           bool
	bootstrapExpect                        int
	bind, advertise, client                string
	addrHTTP, addrHTTPS, addrDNS           string
	portDNS, portHTTP, portHTTPS, portSerf int
	portServer                             int
	sockets                                struct{ user, group, mode string }
	retryJoin                              []string
	retryInterval                          time.Duration
	rejoin, noKeyringFile                  bool
	encrypt                                string
	verifyGossipIn, verifyGossipOut        bool
	autoEncrypt                            autoEncryptSettings
	flat                                   tlsBlock // the deprecated top-level keys
	flatVerifyRPC, flatVerifyHTTPS         bool
	defaults, rpc, https                   tlsBlock
	scripts, localScripts, checksWithTLS   bool
	leaveOnTerm, skipLeaveOnInt            *bool
	pidFile                                string
	logLevel, logFile                      string
	logJSON, syslog                        bool
	syslogFacility                         string
	logRotateBytes, logRotateMax           int
	autopilot                              autopilotSettings
	raftMultiplier                         int
	onlyPassing                            bool
	nodeTTL                                time.Duration
	serviceTTL                             map[string]time.Duration
	udpAnswers                             int
	recursors                              []string
	recursorTime                           time.Duration
	addressLimit                           int
	nodeTexts                              bool
	soa                                    struct{ Refresh, Retry, Expire, MinTTL int }
	services, checks                       []map[string]any
	maxStale, updateInterval               time.Duration
	truncate                               bool
	connect                                bool
	connectID                              string
	advertiseMore                          struct{ v4, v6, wan, wanV4, wanV6 string }
	serfLAN                                string
	headers                                map[string]string
	blocked, writesFrom                    []string
	allowPlaintext, dev                    bool
	identity                               string
	sealKEK, skipEntry, adminSocket        string
	auditTo, auditPrefixes                 []string
	ui                                     struct {
		enabled, previousEnabled *bool  // ui_config.enabled and ui
		path, previousPath       string // ui_config.content_path and ui_content_path
		urls                     config.URLs
	}
	metrics struct {
		prefix                  string
		disableHostname, others bool
		filter                  []string
		retention               time.Duration
	}
}

// tlsBlock is one block of TLS keys. A nil field is unset.
type tlsBlock struct {
	caFile, caPath, certFile, keyFile, minVersion, suites *string
	curves                                                *string
	verifyIncoming, verifyOutgoing, verifyName            *bool
}

func defaults() *settings {
	s := &settings{
		datacenter: "dc1", domain: "consul", bind: "0.0.0.0", client: "127.0.0.1",
		portDNS: 8600, portHTTP: 8500, portHTTPS: -1, portSerf: 8301, portServer: 8300,
		retryInterval: 30 * time.Second, logLevel: "info", syslogFacility: "LOCAL0", raftMultiplier: 1, udpAnswers: 3, connect: true,
		maxStale: 10 * 365 * 24 * time.Hour, updateInterval: 5 * time.Minute, nodeTexts: true,
	}
	s.metrics.others, s.verifyGossipIn, s.verifyGossipOut = true, true, true
	s.autopilot = autopilotDefaults()
	s.soa.Refresh, s.soa.Retry, s.soa.Expire = 3600, 600, 86400
	return s
}

// table returns all known keys.
func table() []key {
	return slices.Concat(agentKeys(), addressKeys(), joinKeys(), tlsKeys(), logKeys(), dnsKeys(), checkKeys(), aclKeys(), httpKeys(), raftKeys(), autopilotKeys(), otherKeys(), undocumentedKeys())
}

func agentKeys() []key {
	return []key{
		{name: "node_name", class: supported, what: "the node name of this agent; default: the host name", bind: func(s *settings) any { return &s.nodeName }},
		{name: "node_id", class: supported, what: "the node's UUID; default: generated once and stored in the data directory", bind: func(s *settings) any { return &s.nodeID }},
		{name: "node_meta", class: supported, what: "node metadata for the catalog", bind: func(s *settings) any { return &s.nodeMeta }},
		{name: "tagged_addresses", class: supported, what: "additional node addresses for the catalog", bind: func(s *settings) any { return &s.taggedAddresses }},
		{name: "disable_host_node_id", class: silent, what: "the node ID is always random and never derived from the host's hardware"},
		{name: "datacenter", class: supported, what: "the datacenter name; default dc1", bind: func(s *settings) any { return &s.datacenter }},
		{name: "primary_datacenter", class: supported, what: "any name other than that of the local datacenter is ignored with a warning, because WAN federation is not supported in this build", bind: func(s *settings) any { return &s.primaryDatacenter }},
		{name: "data_dir", class: supported, what: "the data directory, which is encrypted at rest; the key encryption key (KEK) is the file DATA_DIR.kek unless -seal-kek is set", bind: func(s *settings) any { return &s.dataDir }},
		{name: "server", class: supported, what: "run as a server, which holds a replica of the cluster state", bind: func(s *settings) any { return &s.server }},
		{name: "bootstrap", class: supported, what: "if this server has no data, bootstrap a single-server cluster that other servers can join", bind: func(s *settings) any { return &s.bootstrap }},
		{name: "bootstrap_expect", class: supported, what: "the number of servers required to bootstrap the cluster. These servers become the initial voters. Only one server needs to set this key", bind: func(s *settings) any { return &s.bootstrapExpect }},
		{name: "pid_file", class: supported, what: "the file to write the process ID to at startup; removed on exit", bind: func(s *settings) any { return &s.pidFile }},
		{name: "leave_on_terminate", class: supported, what: "leave the cluster on SIGTERM; default: false for servers, true for clients", bind: func(s *settings) any { return &s.leaveOnTerm }},
		{name: "skip_leave_on_interrupt", class: supported, what: "do not leave the cluster on SIGINT; default: true for servers, false for clients", bind: func(s *settings) any { return &s.skipLeaveOnInt }},
		{name: "partition", class: refused, only: []any{"", "default"}, what: "admin partitions are not supported in this build; remove the key"},
		{name: "locality", class: ignored, what: "locality-aware routing is not supported"},
		{name: "version", class: silent, what: "the agent always reports the version of the binary"},
		{name: "disable_update_check", class: silent, what: "Holdfast never checks for updates"},
		{name: "disable_anonymous_signature", class: silent, what: "Holdfast never checks for updates"},
		{name: "experiments", class: ignored, what: "Consul's experimental features are not supported in this build"},
		{name: "enable_debug", class: ignored, only: []any{false}, what: "the agent does not serve /debug/pprof; `holdfast debug bundle` collects profiles"},
		{name: "auto_reload_config", class: ignored, only: []any{false}, what: "configuration files are reloaded by `holdfast consul reload` or SIGHUP; renewed certificates are picked up automatically"},
		{name: "reap", class: silent, what: "the agent always reaps its child processes"},
		{name: "reporting.*", class: silent, what: "Holdfast sends no reports"},
		{name: "disable_coordinates", class: silent, what: "agents do not compute network coordinates"},
		{name: "protocol", class: silent, what: "gossip always uses Consul protocol versions 2 and 3"},
	}
}

func addressKeys() []key {
	return []key{
		{name: "bind_addr", class: supported, what: "the IP address to bind for gossip and RPC, or a template that resolves to an address; default 0.0.0.0", bind: func(s *settings) any { return &s.bind }},
		{name: "advertise_addr", class: supported, what: "the IP address to advertise to other agents; default: bind_addr, or the address on the default route", bind: func(s *settings) any { return &s.advertise }},
		{name: "client_addr", class: supported, what: "space-separated addresses to bind for HTTP, HTTPS and DNS; default 127.0.0.1", bind: func(s *settings) any { return &s.client }},
		{name: "addresses.http", class: supported, what: "space-separated addresses to bind for the HTTP API; use unix://PATH for a unix socket; default: client_addr", bind: func(s *settings) any { return &s.addrHTTP }},
		{name: "addresses.https", class: supported, what: "space-separated addresses to bind for the HTTPS API; default: client_addr", bind: func(s *settings) any { return &s.addrHTTPS }},
		{name: "addresses.dns", class: supported, what: "space-separated addresses to bind for DNS; default: client_addr", bind: func(s *settings) any { return &s.addrDNS }},
		{name: "addresses.grpc", class: ignored, what: "there is no gRPC port, because the service mesh is not supported in this build"},
		{name: "addresses.grpc_tls", class: ignored, what: "there is no gRPC port, because the service mesh is not supported in this build"},
		{name: "ports.http", class: supported, what: "the HTTP API port, or -1 to disable it; default 8500", bind: func(s *settings) any { return &s.portHTTP }},
		{name: "ports.https", class: supported, what: "the HTTPS API port; default -1 (disabled). Without a certificate, the port stays closed and the agent logs a warning", bind: func(s *settings) any { return &s.portHTTPS }},
		{name: "ports.dns", class: supported, what: "the DNS port (UDP and TCP), or -1 to disable it; default 8600", bind: func(s *settings) any { return &s.portDNS }},
		{name: "ports.serf_lan", class: supported, what: "the gossip port; default 8301", bind: func(s *settings) any { return &s.portSerf }},
		{name: "ports.server", class: supported, what: "the RPC and replication port; default 8300", bind: func(s *settings) any { return &s.portServer }},
		{name: "ports.serf_wan", class: silent, what: "the port is not opened, because there is no WAN gossip pool or federation"},
		{name: "ports.grpc", class: silent, what: "the port is not opened, because the service mesh is not supported in this build"},
		{name: "ports.grpc_tls", class: silent, what: "the port is not opened, because the service mesh is not supported in this build"},
		{name: "ports.proxy_min_port", class: silent, what: "proxy ports are used only by the service mesh"},
		{name: "ports.proxy_max_port", class: silent, what: "proxy ports are used only by the service mesh"},
		{name: "ports.sidecar_min_port", class: silent, what: "proxy ports are used only by the service mesh"},
		{name: "ports.sidecar_max_port", class: silent, what: "proxy ports are used only by the service mesh"},
		{name: "ports.expose_min_port", class: silent, what: "proxy ports are used only by the service mesh"},
		{name: "ports.expose_max_port", class: silent, what: "proxy ports are used only by the service mesh"},
		{name: "unix_sockets.user", class: supported, what: "the owner of unix sockets, as a name or numeric ID", bind: func(s *settings) any { return &s.sockets.user }},
		{name: "unix_sockets.group", class: supported, what: "the group of unix sockets, as a name or numeric ID", bind: func(s *settings) any { return &s.sockets.group }},
		{name: "unix_sockets.mode", class: supported, what: "the file mode of unix sockets, in octal", bind: func(s *settings) any { return &s.sockets.mode }},
		{name: "serf_lan", class: supported, what: "the IP address that gossip listens on; default: bind_addr", bind: func(s *settings) any { return &s.serfLAN }},
		{name: "serf_lan_allowed_cidrs", class: refused, what: "access to gossip is controlled by the gossip key; use a firewall to restrict addresses"},
		{name: "serf_wan", class: silent, what: "there is no WAN gossip pool"},
		{name: "serf_wan_allowed_cidrs", class: silent, what: "there is no WAN gossip pool"},
		{name: "advertise_addr_wan", class: supported, what: "the node's wan tagged address", bind: func(s *settings) any { return &s.advertiseMore.wan }},
		{name: "advertise_addr_ipv4", class: supported, what: "the node's lan_ipv4 tagged address, returned for DNS A queries", bind: func(s *settings) any { return &s.advertiseMore.v4 }},
		{name: "advertise_addr_ipv6", class: supported, what: "the node's lan_ipv6 tagged address, returned for DNS AAAA queries", bind: func(s *settings) any { return &s.advertiseMore.v6 }},
		{name: "advertise_addr_wan_ipv4", class: supported, what: "the node's wan_ipv4 tagged address", bind: func(s *settings) any { return &s.advertiseMore.wanV4 }},
		{name: "advertise_addr_wan_ipv6", class: supported, what: "the node's wan_ipv6 tagged address", bind: func(s *settings) any { return &s.advertiseMore.wanV6 }},
		{name: "advertise_reconnect_timeout", class: ignored, what: "a failed agent is always removed from the member list after 72h"},
		{name: "translate_wan_addrs", class: ignored, only: []any{false}, what: "this key applies only to WAN federation, which is not supported in this build"},
		{name: "use_streaming_backend", class: silent, what: "blocking queries are always woken only when their result changes"},
	}
}

func joinKeys() []key {
	const wan = "WAN federation is not supported in this build. A server refuses to start unless every address in this key is also listed in retry_join"
	return []key{
		{name: "start_join", class: renamed, what: "use retry_join", bind: func(s *settings) any { return &s.retryJoin }},
		{name: "retry_join", class: supported, what: "the addresses of agents to join, as HOST, HOST:PORT, a template or a cloud auto-join entry (provider=…). The agent retries until a join succeeds", bind: func(s *settings) any { return &s.retryJoin }},
		{name: "retry_interval", class: supported, what: "the time between join attempts; default 30s", bind: func(s *settings) any { return &s.retryInterval }},
		{name: "retry_max", class: ignored, only: []any{json.Number("0")}, what: "join attempts are retried indefinitely"},
		{name: "retry_interval_wan", class: silent, what: "there is no WAN gossip pool"},
		{name: "retry_max_wan", class: silent, what: "there is no WAN gossip pool"},
		{name: "primary_gateways", class: refused, what: "WAN federation is not supported in this build"},
		{name: "primary_gateways_interval", class: silent, what: "WAN federation is not supported in this build"},
		{name: "start_join_wan", class: conditional, what: wan, bind: func(s *settings) any { return &s.startJoinWAN }},
		{name: "retry_join_wan", class: conditional, what: wan, bind: func(s *settings) any { return &s.retryJoinWAN }},
		{name: "rejoin_after_leave", class: supported, what: "after leaving the cluster, contact previously known members at startup in addition to the retry_join addresses; always enabled on servers", bind: func(s *settings) any { return &s.rejoin }},
		{name: "encrypt", class: supported, what: "the gossip key: 16, 24 or 32 bytes in base64 (`holdfast consul keygen` generates a key)", bind: func(s *settings) any { return &s.encrypt }},
		{name: "encrypt_verify_incoming", class: supported, what: "reject unencrypted gossip if there is a gossip key; default: true. The value false needs -insecure-allow-plaintext, and `holdfast consul tls migrate` overrides it", bind: func(s *settings) any { return &s.verifyGossipIn }},
		{name: "encrypt_verify_outgoing", class: supported, what: "encrypt outgoing gossip if there is a gossip key; default: true. The value false needs -insecure-allow-plaintext, and `holdfast consul tls migrate` overrides it", bind: func(s *settings) any { return &s.verifyGossipOut }},
		{name: "disable_keyring_file", class: supported, what: "do not import Consul's keyring file; Holdfast's own keyring is always stored in the data directory, encrypted at rest", bind: func(s *settings) any { return &s.noKeyringFile }},
	}
}

func logKeys() []key {
	return []key{
		{name: "log_level", class: supported, what: "the log level: trace (same as debug), debug, info, warn, err or error; default info; can be changed by a reload", bind: func(s *settings) any { return &s.logLevel }},
		{name: "log_json", class: supported, what: "log one JSON object per line", bind: func(s *settings) any { return &s.logJSON }},
		{name: "log_file", class: supported, what: "an additional file to write logs to; if the path ends with /, the file name defaults to holdfast.log", bind: func(s *settings) any { return &s.logFile }},
		{name: "log_rotate_bytes", class: supported, what: "the size at which log_file is rotated, rounded up to whole MiB", bind: func(s *settings) any { return &s.logRotateBytes }},
		{name: "log_rotate_max_files", class: supported, what: "the number of rotated log files to keep; 0 means unlimited", bind: func(s *settings) any { return &s.logRotateMax }},
		{name: "log_rotate_duration", class: ignored, what: "log_file is rotated only by size (log_rotate_bytes)"},
		{name: "enable_syslog", class: supported, what: "also log to the local syslog", bind: func(s *settings) any { return &s.syslog }},
		{name: "syslog_facility", class: supported, what: "the syslog facility, such as LOCAL0 (default) to LOCAL7, DAEMON, USER or AUTH", bind: func(s *settings) any { return &s.syslogFacility }},
		{name: "telemetry.prometheus_retention_time", class: supported, what: "how long /v1/agent/metrics?format=prometheus retains a metric after its last update; default 0s, which disables the format (HTTP 415)", bind: func(s *settings) any { return &s.metrics.retention }},
		{name: "telemetry.disable_hostname", class: supported, what: "omit the host name from gauge names, so that all agents use the same names; default false", bind: func(s *settings) any { return &s.metrics.disableHostname }},
		{name: "telemetry.metrics_prefix", class: supported, what: "the prefix of every metric name; default consul", bind: func(s *settings) any { return &s.metrics.prefix }},
		{name: "telemetry.prefix_filter", class: supported, what: "metric name prefixes to allow (+consul.raft) or block (-consul.http); the longest match applies", bind: func(s *settings) any { return &s.metrics.filter }},
		{name: "telemetry.filter_default", class: supported, what: "whether to allow metrics that prefix_filter does not match; default true", bind: func(s *settings) any { return &s.metrics.others }},
		{name: "telemetry.*", class: ignored, what: "the agent does not push metrics; scrape /v1/agent/metrics instead"},
		{name: "audit.enabled", class: silent, what: "the audit log is always written to the data directory, encrypted at rest"},
		{name: "audit.*", class: ignored, what: "the audit log is always written to the data directory, encrypted at rest; use -audit-to to forward it"},
	}
}

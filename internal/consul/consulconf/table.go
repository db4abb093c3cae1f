package consulconf

import (
	"encoding/json"
	"slices"
	"time"
)

// class says how a key is treated. The zero class is invalid, so that a row without a class fails the table's test.
type class uint8

const (
	obeyed  class = iota + 1
	renamed       // obeyed, with a warning that names the new key
	silent        // accepted without a warning: it is always so, or Holdfast does not have the feature
	idle          // accepted with a warning: it has no effect
	refused       // an error, unless the value is one of only
	judged        // an error if the merged configuration relies on a feature that Holdfast does not have
)

// word returns the name of a class in the documentation.
func (c class) word() string {
	return map[class]string{obeyed: "obeyed", renamed: "renamed", silent: "silent", idle: "no effect", refused: "refused", judged: "judged"}[c]
}

// key is one row of the table. Nested keys are written with dots.
type key struct {
	name  string
	class class
	what  string                // if obeyed: what it does; otherwise: the reason, and what to do instead
	bind  func(s *settings) any // if obeyed, renamed or judged: returns a pointer to the variable for the value
	only  []any                 // if refused or idle: values that have no effect in Consul either, and cause no message
}

// settings holds the values of all obeyed keys. Keys that do not occur have the value from defaults.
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
	rejoin                                 bool
	encrypt                                string
	flat                                   tlsBlock // the old flat keys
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
	sealKEK, skipEntry                     string
	auditTo                                []string
	metrics                                struct {
		prefix                  string
		disableHostname, others bool
		filter                  []string
		retention               time.Duration
	}
}

// tlsBlock is one block of TLS keys. A nil field was not set.
type tlsBlock struct {
	caFile, caPath, certFile, keyFile, minVersion, suites *string
	verifyIncoming, verifyOutgoing, verifyName            *bool
}

func defaults() *settings {
	s := &settings{
		datacenter: "dc1", domain: "consul", bind: "0.0.0.0", client: "127.0.0.1",
		portDNS: 8600, portHTTP: 8500, portHTTPS: -1, portSerf: 8301, portServer: 8300,
		retryInterval: 30 * time.Second, logLevel: "info", syslogFacility: "LOCAL0", raftMultiplier: 1, udpAnswers: 3, connect: true,
		maxStale: 10 * 365 * 24 * time.Hour, updateInterval: 5 * time.Minute, nodeTexts: true,
	}
	s.metrics.others = true
	s.autopilot = autopilotDefaults()
	s.soa.Refresh, s.soa.Retry, s.soa.Expire = 3600, 600, 86400
	return s
}

// table returns all known keys.
func table() []key {
	return slices.Concat(agentKeys(), addressKeys(), joinKeys(), tlsKeys(), logKeys(), dnsKeys(), checkKeys(), aclKeys(), raftKeys(), autopilotKeys(), otherKeys())
}

func agentKeys() []key {
	return []key{
		{name: "node_name", class: obeyed, what: "the name of this agent's node; default: the host name", bind: func(s *settings) any { return &s.nodeName }},
		{name: "node_id", class: obeyed, what: "the node's UUID; default: generated once and stored in the data directory", bind: func(s *settings) any { return &s.nodeID }},
		{name: "node_meta", class: obeyed, what: "metadata of the node in the catalog", bind: func(s *settings) any { return &s.nodeMeta }},
		{name: "tagged_addresses", class: obeyed, what: "more addresses of the node in the catalog", bind: func(s *settings) any { return &s.taggedAddresses }},
		{name: "disable_host_node_id", class: silent, what: "the node's id is always random, never derived from the host's hardware"},
		{name: "datacenter", class: obeyed, what: "the name of the data center; default dc1", bind: func(s *settings) any { return &s.datacenter }},
		{name: "primary_datacenter", class: obeyed, what: "another data center than this one has no effect, with a warning: there is no federation in this build", bind: func(s *settings) any { return &s.primaryDatacenter }},
		{name: "data_dir", class: obeyed, what: "the data directory. Everything in it is sealed; its key is the file DATA_DIR.kek unless -seal-kek says otherwise", bind: func(s *settings) any { return &s.dataDir }},
		{name: "server", class: obeyed, what: "this agent is a server: it holds a replica of the state", bind: func(s *settings) any { return &s.server }},
		{name: "bootstrap", class: obeyed, what: "an empty server creates a cluster of one, which others join", bind: func(s *settings) any { return &s.bootstrap }},
		{name: "bootstrap_expect", class: obeyed, what: "the number of servers that bootstrap a cluster together, as its initial voters, once they see each other; a value on one server is enough", bind: func(s *settings) any { return &s.bootstrapExpect }},
		{name: "pid_file", class: obeyed, what: "written at start, removed at the end", bind: func(s *settings) any { return &s.pidFile }},
		{name: "leave_on_terminate", class: obeyed, what: "SIGTERM leaves the cluster; default: false for servers, true for others", bind: func(s *settings) any { return &s.leaveOnTerm }},
		{name: "skip_leave_on_interrupt", class: obeyed, what: "SIGINT does not leave the cluster; default: true for servers, false for others", bind: func(s *settings) any { return &s.skipLeaveOnInt }},
		{name: "partition", class: refused, only: []any{"", "default"}, what: "admin partitions are not in this build; leave it out"},
		{name: "locality", class: idle, what: "nothing is routed by locality"},
		{name: "version", class: silent, what: "the version is the binary's"},
		{name: "disable_update_check", class: silent, what: "Holdfast never checks for updates"},
		{name: "disable_anonymous_signature", class: silent, what: "Holdfast never checks for updates"},
		{name: "experiments", class: idle, what: "none of Consul's experiments is in this build"},
		{name: "enable_debug", class: idle, only: []any{false}, what: "no profiles are served"},
		{name: "auto_reload_config", class: idle, only: []any{false}, what: "files are read again at `holdfast consul reload` or SIGHUP; renewed certificates are used automatically"},
		{name: "reap", class: silent, what: "the agent waits for every program that it starts"},
		{name: "reporting.*", class: silent, what: "Holdfast sends no reports"},
		{name: "disable_coordinates", class: silent, what: "agents keep no network coordinates"},
		{name: "protocol", class: silent, what: "agents gossip as Consul's protocol 2 to 3 does"},
	}
}

func addressKeys() []key {
	return []key{
		{name: "bind_addr", class: obeyed, what: "the IP address of gossip and RPC, or a template that finds one; default 0.0.0.0", bind: func(s *settings) any { return &s.bind }},
		{name: "advertise_addr", class: obeyed, what: "the IP address that others use; default: bind_addr, or the address on the default route", bind: func(s *settings) any { return &s.advertise }},
		{name: "client_addr", class: obeyed, what: "the addresses of HTTP, HTTPS and DNS, separated by spaces; default 127.0.0.1", bind: func(s *settings) any { return &s.client }},
		{name: "addresses.http", class: obeyed, what: "the addresses of the HTTP API, separated by spaces; unix://PATH is a unix socket; default: client_addr", bind: func(s *settings) any { return &s.addrHTTP }},
		{name: "addresses.https", class: obeyed, what: "the addresses of the HTTPS API, separated by spaces; default: client_addr", bind: func(s *settings) any { return &s.addrHTTPS }},
		{name: "addresses.dns", class: obeyed, what: "the addresses of DNS, separated by spaces; default: client_addr", bind: func(s *settings) any { return &s.addrDNS }},
		{name: "addresses.grpc", class: idle, what: "there is no gRPC port: the service mesh is not in this build"},
		{name: "addresses.grpc_tls", class: idle, what: "there is no gRPC port: the service mesh is not in this build"},
		{name: "ports.http", class: obeyed, what: "the port of the HTTP API, 8500; -1: none", bind: func(s *settings) any { return &s.portHTTP }},
		{name: "ports.https", class: obeyed, what: "the port of the HTTPS API; default -1, none. Without a certificate it is not opened, with a warning", bind: func(s *settings) any { return &s.portHTTPS }},
		{name: "ports.dns", class: obeyed, what: "the port of DNS over udp and tcp, 8600; -1: none", bind: func(s *settings) any { return &s.portDNS }},
		{name: "ports.serf_lan", class: obeyed, what: "the port of gossip, 8301", bind: func(s *settings) any { return &s.portSerf }},
		{name: "ports.server", class: obeyed, what: "the port of RPC and replication, 8300", bind: func(s *settings) any { return &s.portServer }},
		{name: "ports.serf_wan", class: silent, what: "there is no second gossip pool: data centers are not federated, so nothing listens there"},
		{name: "ports.grpc", class: silent, what: "nothing listens there: the service mesh is not in this build"},
		{name: "ports.grpc_tls", class: silent, what: "nothing listens there: the service mesh is not in this build"},
		{name: "ports.proxy_min_port", class: silent, what: "only the service mesh has proxies"},
		{name: "ports.proxy_max_port", class: silent, what: "only the service mesh has proxies"},
		{name: "ports.sidecar_min_port", class: silent, what: "only the service mesh has proxies"},
		{name: "ports.sidecar_max_port", class: silent, what: "only the service mesh has proxies"},
		{name: "ports.expose_min_port", class: silent, what: "only the service mesh has proxies"},
		{name: "ports.expose_max_port", class: silent, what: "only the service mesh has proxies"},
		{name: "unix_sockets.user", class: obeyed, what: "the owner of unix sockets, by name or number", bind: func(s *settings) any { return &s.sockets.user }},
		{name: "unix_sockets.group", class: obeyed, what: "the group of unix sockets, by name or number", bind: func(s *settings) any { return &s.sockets.group }},
		{name: "unix_sockets.mode", class: obeyed, what: "the mode of unix sockets, octal", bind: func(s *settings) any { return &s.sockets.mode }},
		{name: "serf_lan", class: obeyed, what: "the IP address that gossip listens on; default: bind_addr", bind: func(s *settings) any { return &s.serfLAN }},
		{name: "serf_lan_allowed_cidrs", class: refused, what: "gossip is restricted by its key; use a packet filter for addresses"},
		{name: "serf_wan", class: silent, what: "there is no second gossip pool"},
		{name: "serf_wan_allowed_cidrs", class: silent, what: "there is no second gossip pool"},
		{name: "advertise_addr_wan", class: obeyed, what: "the node's tagged address wan", bind: func(s *settings) any { return &s.advertiseMore.wan }},
		{name: "advertise_addr_ipv4", class: obeyed, what: "the node's tagged address lan_ipv4, which DNS returns for A queries", bind: func(s *settings) any { return &s.advertiseMore.v4 }},
		{name: "advertise_addr_ipv6", class: obeyed, what: "the node's tagged address lan_ipv6, which DNS returns for AAAA queries", bind: func(s *settings) any { return &s.advertiseMore.v6 }},
		{name: "advertise_addr_wan_ipv4", class: obeyed, what: "the node's tagged address wan_ipv4", bind: func(s *settings) any { return &s.advertiseMore.wanV4 }},
		{name: "advertise_addr_wan_ipv6", class: obeyed, what: "the node's tagged address wan_ipv6", bind: func(s *settings) any { return &s.advertiseMore.wanV6 }},
		{name: "advertise_reconnect_timeout", class: idle, what: "a failed agent is forgotten after 72h"},
		{name: "translate_wan_addrs", class: idle, only: []any{false}, what: "it is about other data centers, and data centers are not federated in this build"},
		{name: "use_streaming_backend", class: silent, what: "blocking queries wake up only when their own data changes"},
	}
}

func joinKeys() []key {
	const wan = "data centers are not federated in this build: refused on a server, unless the addresses are in retry_join too"
	return []key{
		{name: "start_join", class: renamed, what: "use retry_join", bind: func(s *settings) any { return &s.retryJoin }},
		{name: "retry_join", class: obeyed, what: "agents to join, tried until one answers; HOST or HOST:PORT, or a template", bind: func(s *settings) any { return &s.retryJoin }},
		{name: "retry_interval", class: obeyed, what: "the time between attempts, 30s", bind: func(s *settings) any { return &s.retryInterval }},
		{name: "retry_max", class: idle, only: []any{json.Number("0")}, what: "attempts go on until one succeeds"},
		{name: "retry_interval_wan", class: silent, what: "there is no second gossip pool"},
		{name: "retry_max_wan", class: silent, what: "there is no second gossip pool"},
		{name: "primary_gateways", class: refused, what: "data centers are not federated in this build"},
		{name: "primary_gateways_interval", class: silent, what: "data centers are not federated in this build"},
		{name: "start_join_wan", class: judged, what: wan, bind: func(s *settings) any { return &s.startJoinWAN }},
		{name: "retry_join_wan", class: judged, what: wan, bind: func(s *settings) any { return &s.retryJoinWAN }},
		{name: "rejoin_after_leave", class: obeyed, what: "an agent that has left also tries its former members, besides retry_join; a server always does", bind: func(s *settings) any { return &s.rejoin }},
		{name: "encrypt", class: obeyed, what: "the gossip key: 16, 24 or 32 bytes in base64 (`holdfast consul keygen`)", bind: func(s *settings) any { return &s.encrypt }},
		{name: "encrypt_verify_incoming", class: idle, only: []any{true}, what: "an agent with a gossip key accepts only encrypted gossip; give the key to every agent"},
		{name: "encrypt_verify_outgoing", class: idle, only: []any{true}, what: "an agent with a gossip key sends only encrypted gossip; give the key to every agent"},
		{name: "disable_keyring_file", class: idle, only: []any{false}, what: "the gossip keyring is kept in the data directory, sealed"},
	}
}

func logKeys() []key {
	return []key{
		{name: "log_level", class: obeyed, what: "trace (as debug), debug, info, warn, err or error; default info; a reload changes it", bind: func(s *settings) any { return &s.logLevel }},
		{name: "log_json", class: obeyed, what: "one JSON object per line", bind: func(s *settings) any { return &s.logJSON }},
		{name: "log_file", class: obeyed, what: "also log to this file (a name that ends with / gets holdfast.log)", bind: func(s *settings) any { return &s.logFile }},
		{name: "log_rotate_bytes", class: obeyed, what: "size at which log_file is rotated, rounded up to whole MiB", bind: func(s *settings) any { return &s.logRotateBytes }},
		{name: "log_rotate_max_files", class: obeyed, what: "rotated files that are kept; 0: all", bind: func(s *settings) any { return &s.logRotateMax }},
		{name: "log_rotate_duration", class: idle, what: "log_file is rotated by size (log_rotate_bytes)"},
		{name: "enable_syslog", class: obeyed, what: "also log to this host's syslog", bind: func(s *settings) any { return &s.syslog }},
		{name: "syslog_facility", class: obeyed, what: "LOCAL0 (default) to LOCAL7, DAEMON, USER, AUTH …", bind: func(s *settings) any { return &s.syslogFacility }},
		{name: "telemetry.prometheus_retention_time", class: obeyed, what: "how long /v1/agent/metrics?format=prometheus has a metric that does not change any more; default 0s: it answers 415", bind: func(s *settings) any { return &s.metrics.retention }},
		{name: "telemetry.disable_hostname", class: obeyed, what: "names of gauges are without the host's name, so that all agents have the same ones; default false", bind: func(s *settings) any { return &s.metrics.disableHostname }},
		{name: "telemetry.metrics_prefix", class: obeyed, what: "begins every name; default consul", bind: func(s *settings) any { return &s.metrics.prefix }},
		{name: "telemetry.prefix_filter", class: obeyed, what: "beginnings of names that are kept (+consul.raft) or dropped (-consul.http); the longest counts", bind: func(s *settings) any { return &s.metrics.filter }},
		{name: "telemetry.filter_default", class: obeyed, what: "whether names that prefix_filter does not mention are kept; default true", bind: func(s *settings) any { return &s.metrics.others }},
		{name: "telemetry.*", class: idle, what: "metrics are fetched from /v1/agent/metrics; the agent sends them nowhere"},
		{name: "audit.enabled", class: silent, what: "the audit record is always written, sealed, in the data directory"},
		{name: "audit.*", class: idle, what: "the audit record is always written, sealed, in the data directory; -audit-to sends it elsewhere"},
	}
}

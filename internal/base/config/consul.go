package config

import (
	"crypto/tls"
	"encoding/json"
	"net"
	"net/netip"
	"time"

	"holdfast.dev/holdfast/internal/base/autopilot"
)

// Consul is the configuration of `holdfast consul agent`. Package consulconf populates the struct
// from Consul's configuration keys and flags.
type Consul struct {
	// Datacenter is the name of this data center. Default: dc1.
	Datacenter string
	// Domain is the DNS domain of the cluster. Default: consul.
	Domain string
	// DatacenterSet and DomainSet report whether the configuration specifies these names. If it does
	// not, an enrolled agent uses the names of its cluster.
	DatacenterSet, DomainSet bool
	// AltDomain is an optional additional DNS domain.
	AltDomain string
	// NodeID is a UUID. If it is empty, a random ID is generated and stored on the first start.
	NodeID string
	// NodeMeta and TaggedAddresses are shown in the catalog.
	NodeMeta, TaggedAddresses map[string]string

	// Server makes this agent a server, which runs a member of the replicated state.
	Server bool
	// Bootstrap makes an empty server bootstrap a single-server cluster.
	Bootstrap bool
	// Expect, if nonzero, is the number of servers that must discover each other before they
	// bootstrap a cluster.
	Expect int
	// Autopilot is the initial Autopilot configuration, used if the cluster has none yet.
	Autopilot autopilot.Config

	// Bind is the address that gossip and RPC bind to, and Host is the advertised address.
	Bind, Host string
	// Gossip and RPC are the host:port addresses on which this agent listens.
	Gossip, RPC string
	// GossipPort and RPCPort are the advertised ports.
	GossipPort, RPCPort int
	// HTTP and HTTPS list the http://, https:// and unix:// URLs that serve the HTTP API. DNS lists
	// host:port addresses.
	HTTP, HTTPS []string
	DNS         []string
	// Rules apply to all callers of the HTTP API.
	Rules HTTPRules
	// Console is the path at which the HTTP API's ports serve the console, such as "/ui/". If it is
	// empty, the console is disabled.
	Console string
	// BrowserURLs are further origins under which browsers reach the HTTP API, such as a reverse proxy.
	BrowserURLs URLs
	// Sockets sets the owner and mode of Unix sockets.
	Sockets Sockets

	// Retry lists the agents to join. Join attempts are retried until an agent responds.
	Retry []string
	// AutoJoin lists the cloud auto-join entries, which may contain credentials. The program at the
	// path Discover resolves them.
	AutoJoin []string
	Discover string
	// RetryInterval is the interval between join attempts.
	RetryInterval time.Duration

	// GossipKey is a base64-encoded key of 16, 24 or 32 bytes. If GossipKey is empty, the key
	// stored by an earlier start is used. If no key is stored, gossip is unencrypted.
	GossipKey string
	// NoKeyringFile prevents the import of Consul's keyring file, which Consul did not maintain.
	NoKeyringFile bool
	// GossipSealed requires encrypted gossip. It is set if other hosts can reach the gossip port
	// and plaintext was not explicitly allowed.
	GossipSealed bool
	// GossipAcceptsPlaintext and GossipSendsPlaintext negate encrypt_verify_incoming and
	// encrypt_verify_outgoing.
	GossipAcceptsPlaintext, GossipSendsPlaintext bool
	// RPCSealed requires a finished migration to TLS. It is set if other hosts can reach the agent,
	// no key enables TLS for RPC, and plaintext was not explicitly allowed.
	RPCSealed bool
	// Identity is the directory of an agent that is enrolled in a cluster of `holdfast server`. If
	// it is set, GossipKey, Retry, AutoEncrypt and RPCFiles are empty.
	Identity string
	// AutoEncrypt configures the certificates that servers issue to agents.
	AutoEncrypt AutoEncrypt
	// RPCFiles and HTTPSFiles configure TLS for RPC and for the HTTP API.
	RPCFiles, HTTPSFiles ConsulTLS
	// AllowPlaintext allows gossip, RPC and HTTP without TLS on addresses that other hosts can
	// reach.
	AllowPlaintext bool

	// Scripts allows any registered check to run a program. LocalScripts allows this only for
	// checks defined in the agent's configuration files.
	Scripts, LocalScripts bool
	// ChecksWithTLS makes HTTP checks use the certificate in HTTPSFiles.
	ChecksWithTLS bool
	// LeaveOnTerm and LeaveOnInt make the agent leave the cluster on SIGTERM and SIGINT,
	// respectively.
	LeaveOnTerm, LeaveOnInt bool
	// Rejoin makes an agent that has left the cluster try to rejoin its previously known members.
	Rejoin bool
	// PidFile is the file to which the process ID is written at startup. It is removed on exit.
	PidFile string

	// OnlyPassing omits instances in the warning state from DNS responses.
	OnlyPassing bool
	// NodeTTL and ServiceTTL are the TTLs of DNS responses. ServiceTTL is keyed by service name,
	// with * as the fallback. UDPAnswers is the maximum number of records in a UDP response to a
	// client without EDNS.
	NodeTTL    time.Duration
	ServiceTTL map[string]time.Duration
	UDPAnswers int
	// Recursors are the upstream DNS servers for other domains. RecursorTime is the timeout for
	// each server; 0 means 2s.
	Recursors    []string
	RecursorTime time.Duration
	// AddressLimit is the maximum number of addresses in a DNS response; 0 means as many as fit.
	// OmitMetaTXT omits node metadata unless the query asks for it. SOA holds the timers of the SOA
	// record, in seconds.
	AddressLimit int
	OmitMetaTXT  bool
	SOA          struct{ Refresh, Retry, Expire, MinTTL int }

	// MaxStale is the maximum staleness of a DNS response; 0 means that every query goes to the
	// leader. Truncate sets the TC flag when UDPAnswers has shortened a response.
	MaxStale time.Duration
	Truncate bool
	// UpdateInterval is how long a change in a check's output may be deferred if the status is
	// unchanged. If it is 0, changes are synced immediately.
	UpdateInterval time.Duration

	// Connect enables the connect/ca/roots endpoint. ConnectID is the trust domain that the
	// endpoint reports. If ConnectID is empty, the trust domain is derived from the cluster.
	Connect   bool
	ConnectID string

	// ACL configures Consul's ACLs.
	ACL ConsulACL

	// Telemetry configures which metrics the agent collects.
	Telemetry Telemetry

	// Services and Checks are definitions in the JSON format of the HTTP API.
	Services, Checks []json.RawMessage
}

// ConsulACL holds the ACL settings of a Consul agent. The zero value disables ACLs.
type ConsulACL struct {
	Enabled bool
	// Disabled is set if the configuration states that ACLs are disabled, instead of omitting the key.
	Disabled bool
	// DefaultPolicy is allow or deny.
	DefaultPolicy string
	// DownPolicy is extend-cache, async-cache, deny or allow.
	DownPolicy string
	// KeyListPolicy requires the list permission for reading a KV prefix.
	KeyListPolicy bool
	// PersistTokens stores the tokens that are set through the HTTP API.
	PersistTokens bool
	// InitialManagement is the secret of the management token that a server creates.
	InitialManagement string
	// Tokens holds the secrets of the agent's tokens, by slot name.
	Tokens map[string]string
}

// AutoEncrypt holds the keys of Consul's block auto_encrypt.
type AutoEncrypt struct {
	AllowTLS bool      // this server has certificate files, and issues certificates to client agents
	TLS      bool      // this agent obtains its certificate from the servers, and RPCFiles is empty
	Servers  ConsulTLS // verifies the servers if TLS is set
	DNS      []string  // additional names for the certificate
	IP       []net.IP
}

// HTTPRules are restrictions and headers for all callers of an agent's HTTP API.
type HTTPRules struct {
	Headers    map[string]string // added to every response
	Blocked    []string          // path prefixes that are blocked
	WritesFrom []netip.Prefix    // networks from which writes are allowed; empty allows all
}

// Telemetry configures the metrics of an agent. Its zero value is Consul's default.
type Telemetry struct {
	// Prefix is prepended to every metric name. Default: consul.
	Prefix string
	// DisableHostname omits the host name from gauge names.
	DisableHostname bool
	// Allowed and Blocked are metric name prefixes, and the longest match wins. OnlyAllowed drops
	// metrics that match neither list.
	Allowed, Blocked []string
	OnlyAllowed      bool
	// Retention is how long an unchanged metric is retained for Prometheus. If it is 0, Prometheus
	// metrics are disabled.
	Retention time.Duration
}

// Sockets holds the owner and mode of Unix sockets. Empty fields keep the defaults.
type Sockets struct {
	User, Group, Mode string
}

// ConsulTLS is the TLS configuration for one interface of a Consul agent, either RPC or HTTPS.
type ConsulTLS struct {
	CAFile, CertFile, KeyFile string
	// VerifyIncoming requires a certificate from clients.
	VerifyIncoming bool
	// VerifyOutgoing requires servers to present a certificate from a CA in CAFile. It is implied
	// if CAFile is set.
	VerifyOutgoing bool
	// ServerName, if set, is the name that server certificates must contain.
	ServerName   string
	MinVersion   string // TLS1.2 or TLS1.3
	CipherSuites []string
	Curves       []tls.CurveID // the permitted key exchanges; empty means Go's defaults
}

// Given reports whether TLS is configured.
func (t ConsulTLS) Given() bool { return t.CAFile != "" || t.CertFile != "" }

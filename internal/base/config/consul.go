package config

import (
	"encoding/json"
	"net/netip"
	"time"

	"holdfast.dev/holdfast/internal/base/autopilot"
)

// Consul is the configuration of `holdfast consul agent`. Package consulconf fills it from Consul's own keys and flags.
type Consul struct {
	// Datacenter is the name of this data center. Default: dc1.
	Datacenter string
	// Domain is the domain of this cluster's names in DNS. Default: consul.
	Domain string
	// AltDomain is a second one; empty: none.
	AltDomain string
	// NodeID is a UUID; empty: a random one is generated at the first start and stored.
	NodeID string
	// NodeMeta and TaggedAddresses are shown in the catalog.
	NodeMeta, TaggedAddresses map[string]string

	// Server makes this agent a server, which runs a member of the replicated state.
	Server bool
	// Bootstrap makes an empty server create a cluster of one.
	Bootstrap bool
	// Expect, if not 0, is the number of servers that create a cluster together when they see each other.
	Expect int
	// Autopilot is the Autopilot configuration of a cluster that has none yet.
	Autopilot autopilot.Config

	// Bind is the address of gossip and RPC; Host is the one that others use.
	Bind, Host string
	// Gossip and RPC are the addresses on which this agent listens, host:port.
	Gossip, RPC string
	// GossipPort and RPCPort are the ports that others use.
	GossipPort, RPCPort int
	// HTTP and HTTPS serve the HTTP API, as http://, https:// and unix:// URLs; DNS is host:port.
	HTTP, HTTPS []string
	DNS         []string
	// Rules apply to all callers of the HTTP API.
	Rules HTTPRules
	// Sockets has the owner and mode of unix sockets.
	Sockets Sockets

	// Retry lists the agents that are tried until one is reached.
	Retry []string
	// RetryInterval is the time between two attempts.
	RetryInterval time.Duration

	// GossipKey is 16, 24 or 32 bytes in base64; empty: the stored key of an earlier start or, if there is none, plain text.
	GossipKey string
	// GossipSealed forbids plain text, because other hosts can reach the gossip port and plain text was not explicitly allowed.
	GossipSealed bool
	// RPCFiles and HTTPSFiles are the TLS of the two sides.
	RPCFiles, HTTPSFiles ConsulTLS
	// AllowPlaintext allows gossip, RPC and HTTP without TLS on addresses that other hosts can reach.
	AllowPlaintext bool

	// Scripts allows every registered check to run a program; LocalScripts allows it only for checks in this agent's own files.
	Scripts, LocalScripts bool
	// ChecksWithTLS makes HTTP checks use the certificate of the HTTPS side.
	ChecksWithTLS bool
	// LeaveOnTerm and LeaveOnInt make the agent leave the cluster at SIGTERM and SIGINT.
	LeaveOnTerm, LeaveOnInt bool
	// Rejoin makes an agent that has left try its former members.
	Rejoin bool
	// PidFile is the file with the process id. It is written at start and removed at the end.
	PidFile string

	// OnlyPassing omits instances with warnings from DNS answers.
	OnlyPassing bool
	// NodeTTL and ServiceTTL (by service name, * for the others) are the TTLs of DNS answers. UDPAnswers is the largest number of
	// records in a UDP answer to clients without EDNS.
	NodeTTL    time.Duration
	ServiceTTL map[string]time.Duration
	UDPAnswers int
	// Recursors are the DNS servers for other domains. RecursorTime is the timeout for each; 0: 2 s.
	Recursors    []string
	RecursorTime time.Duration
	// AddressLimit is the largest number of addresses in a DNS answer; 0: as many as fit. WithoutTexts omits the metadata of nodes
	// unless the query asks for it. SOA has the numbers of that record, in seconds.
	AddressLimit int
	WithoutTexts bool
	SOA          struct{ Refresh, Retry, Expire, MinTTL int }

	// MaxStale is how old a DNS answer may be; 0: the leader is always asked. Truncate sets TC when UDPAnswers has shortened an answer.
	MaxStale time.Duration
	Truncate bool
	// UpdateInterval is how long a changed output of a check may wait if its status stays the same; 0: it does not wait.
	UpdateInterval time.Duration

	// Connect enables connect/ca/roots. ConnectID is the trust domain there; empty: derived from the cluster.
	Connect   bool
	ConnectID string

	// Telemetry says which metrics the agent keeps.
	Telemetry Telemetry

	// Services and Checks are definitions with the JSON of the HTTP API.
	Services, Checks []json.RawMessage
}

// HTTPRules are restrictions and headers for all callers of an agent's HTTP API.
type HTTPRules struct {
	Headers    map[string]string // added to every answer
	Blocked    []string          // prefixes of paths that are refused
	WritesFrom []netip.Prefix    // networks from which writes are allowed; empty: all
}

// Telemetry configures the metrics of an agent. Its zero value is Consul's default.
type Telemetry struct {
	// Prefix begins every name; empty: consul.
	Prefix string
	// DisableHostname leaves the host's name out of the names of gauges.
	DisableHostname bool
	// Allowed and Blocked are beginnings of names, of which the longest counts. OnlyAllowed drops the names that neither has.
	Allowed, Blocked []string
	OnlyAllowed      bool
	// Retention is how long a metric that does not change is kept for Prometheus; 0: nothing is served to it.
	Retention time.Duration
}

// Sockets has the owner and mode of unix sockets. Empty fields change nothing.
type Sockets struct {
	User, Group, Mode string
}

// ConsulTLS is the TLS of one side of a Consul agent.
type ConsulTLS struct {
	CAFile, CertFile, KeyFile string
	// VerifyIncoming requires a certificate from clients.
	VerifyIncoming bool
	// VerifyOutgoing requires that servers have a certificate from a CA in CAFile. If CAFile is set, that is always so.
	VerifyOutgoing bool
	// ServerName, if not empty, is the name that must be in the certificates of servers.
	ServerName   string
	MinVersion   string // TLS1.2 or TLS1.3
	CipherSuites []string
}

// Given reports whether this side has TLS.
func (t ConsulTLS) Given() bool { return t.CAFile != "" || t.CertFile != "" }

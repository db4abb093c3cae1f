// Package config is the configuration of a Holdfast member. Every command that starts one uses it.
//
// Job: name every setting once, with its default, its unit and its bounds; read the strict YAML file of `holdfast
// server`; say what is wrong with a configuration before anything is opened. The comments on the struct fields are the
// reference documentation. Not its job: etcd's flag surface (package etcdflags fills the same Config), opening anything.
//
// Invariants: an unknown key is an error. The zero Config is invalid: start from Server or Etcd. Fields with the tag `yaml:"-"`
// cannot be set in the server's file, because `holdfast server` decides about them itself; only `holdfast etcd` sets them.
package config

import (
	"fmt"
	"math"
	"os"
	"time"

	"go.yaml.in/yaml/v3"

	"holdfast.dev/holdfast/internal/base/autopilot"
	"holdfast.dev/holdfast/internal/base/userfile"
)

// Mode is the command that started the member. It decides the defaults, the rights while user authentication is off, and the log format.
type Mode string

// The modes.
const (
	ModeServer Mode = "server" // secure with no flags: own CA, mutual TLS everywhere
	ModeEtcd   Mode = "etcd"   // a drop-in for etcd: its flags, its defaults, its rule "auth off = all"
	ModeConsul Mode = "consul" // a drop-in for a Consul agent: its keys, its defaults, its rule "ACL off = all"
)

// Config is the configuration of one member.
type Config struct {
	// Mode is set by the subcommand, never by the file.
	Mode Mode `yaml:"-"`

	// Name is this member's name, as `member list` shows it. Default: the host name (server), "default" (etcd).
	Name string `yaml:"name"`

	// DataDir is the directory for all data of this member, which is sealed. Default: holdfast.data (server), NAME.etcd (etcd), in
	// the working directory.
	DataDir string `yaml:"data-dir"`

	// Listen has the addresses on which this member listens.
	Listen Listen `yaml:"listen"`

	// Advertise has the URLs of this member for others.
	Advertise Advertise `yaml:"advertise"`

	// Join is the token of an existing cluster that an empty member joins (`holdfast token create` prints one). It is
	// ignored once the member has joined. A token is a secret until it has been used: prefer --join-file or
	// HOLDFAST_JOIN over writing it here.
	Join string `yaml:"join"`

	// JoinFile is a file with the token. It has precedence over Join. Default: none.
	JoinFile string `yaml:"join-file"`

	// MustJoin says that a token was given on the command line or in HOLDFAST_JOIN, even an empty one. Then an empty member never
	// creates a new cluster.
	MustJoin bool `yaml:"-"`

	// Seal configures encryption at rest.
	Seal Seal `yaml:"seal"`
	// Audit says which accesses to keys are recorded, in addition to the events that are always recorded, and where the record is sent.
	Audit Audit `yaml:"audit"`

	// Raft holds consensus timing and membership rules.
	Raft Raft `yaml:"raft"`

	// Limits has the limits for clients.
	Limits Limits `yaml:"limits"`

	// Keepalive holds gRPC keep-alive rules.
	Keepalive Keepalive `yaml:"keepalive"`

	// Compaction holds automatic compaction.
	Compaction Compaction `yaml:"compaction"`

	// Auth holds user authentication.
	Auth Auth `yaml:"auth"`

	// TLS holds protocol versions, suites and, under `holdfast etcd`, certificate files.
	TLS TLS `yaml:"tls"`

	// Watch holds watch settings.
	Watch Watch `yaml:"watch"`

	// Checks holds consistency checks between members.
	Checks Checks `yaml:"checks"`

	// Web holds the HTTP side: gateway, metrics, profiling.
	Web Web `yaml:"web"`

	// Log holds logging.
	Log Log `yaml:"log"`

	// Tracing says where traces of requests are sent.
	Tracing Tracing `yaml:"tracing"`

	// SkipEntry is INDEX:HASH of a log entry that must be skipped because members crash when they apply it. It is only a flag,
	// because it is needed for one start.
	SkipEntry string `yaml:"-"`

	// Bootstrap says how an empty member of `holdfast etcd` finds its cluster.
	Bootstrap Bootstrap `yaml:"-"`

	// Gates has those feature gates of etcd that have an effect here.
	Gates Gates `yaml:"-"`

	// Consul is the configuration of `holdfast consul agent`; nil for other commands.
	Consul *Consul `yaml:"-"`

	file *file // what ReadFile has read; nil: no file
}

// Listen has the addresses on which a member listens. Schemes: http, https, unix, unixs. URLs with http and unix are served without TLS, and are
// possible only with `holdfast etcd`.
type Listen struct {
	// Client serves the data APIs: gRPC, and the JSON gateway and /health, /metrics, … unless HTTP is set.
	Client URLs `yaml:"client"`
	// HTTP, if set, serves the gateway, /health and /metrics, which Client then does not serve.
	HTTP URLs `yaml:"http"`
	// Metrics serves /metrics and /health in addition.
	Metrics URLs `yaml:"metrics"`
	// Peer serves the other members.
	Peer URLs `yaml:"peer"`
	// Public serves everything that needs no client certificate: the root certificate, joining, liveness. `holdfast server` only.
	Public URLs `yaml:"public"`
	// Consul serves Consul's HTTP API over mutual TLS. Default: empty, not served. `holdfast server` only.
	Consul URLs `yaml:"consul"`
	// DNS is the host:port on which the catalog is served over DNS (udp and tcp). Default: empty, not served.
	DNS string `yaml:"dns"`
	// Gossip is the host:port (udp and tcp) of encrypted gossip, with which members and agents detect each other's failure. The
	// cluster generates the key. Default: empty, no gossip.
	Gossip string `yaml:"gossip"`
	// CFSSL serves named certificate authorities (`holdfast ca init NAME`) over the CFSSL protocol, which Docker swarms use for an
	// external CA. It maps the authority's name to https URLs. `holdfast server` only.
	CFSSL map[string]URLs `yaml:"cfssl"`
	// PKI serves what the authorities have signed, over plain HTTP and to everybody: revocation lists, the authorities' certificates, and
	// OCSP answers. Default: empty, not served. `holdfast server` only.
	PKI URLs `yaml:"pki"`
	// ReusePort sets SO_REUSEPORT, ReuseAddress SO_REUSEADDR on every TCP listener.
	ReusePort    bool `yaml:"-"`
	ReuseAddress bool `yaml:"-"`
}

// Advertise has the URLs of this member for others. With `holdfast server` a missing URL is derived from the listen URL and Host.
type Advertise struct {
	// Host is the name or address that others use for this host. The certificates include it from the next start on. From a URL or
	// HOST:PORT only the host is used. Default: the address of the first interface that is not loopback, or 127.0.0.1.
	Host string `yaml:"host"`
	// Client and Peer replace what is derived from Host.
	Client URLs `yaml:"client"`
	Peer   URLs `yaml:"peer"`
}

// Seal configures encryption at rest.
type Seal struct {
	// KEK names the key-encryption key: file:PATH, env:VARIABLE, passphrase-file:PATH, recovery-file:PATH (a recovery code) or credential:NAME (a systemd
	// credential). Default: a file outside the data directory that is created on the first start: under the user's
	// configuration directory (server), DATA-DIR.kek (etcd).
	KEK string `yaml:"kek"`
	// Scrub is the pace of the background scrub in bytes per second; 0 turns it off. Default: 4 MiB.
	ScrubBytesPerSecond int64 `yaml:"scrub-bytes-per-second" unit:"bytes"`
	// EncryptionConfig is a file with an EncryptionConfiguration of Kubernetes, which says how values of its resources are stored.
	// Server only. A member declares it to the cluster when it starts. The newest declared one is in force on every member. A member
	// that is started without one withdraws its declaration. Default: none.
	EncryptionConfig string `yaml:"encryption-provider-config"`
	// EncryptionPrefix is the prefix of the keys to which the configuration applies: kube-apiserver's --etcd-prefix. Default:
	// /registry.
	EncryptionPrefix string `yaml:"encryption-etcd-prefix"`
}

// Raft holds consensus timing and membership rules.
type Raft struct {
	// Heartbeat is the leader's heartbeat. Default: 100ms.
	Heartbeat time.Duration `yaml:"heartbeat"`
	// Election is how long a follower waits without a heartbeat. At least 5 heartbeats, at most 50s. Default: 1s.
	Election time.Duration `yaml:"election"`
	// SnapshotCount, if not 0, is the number of applied entries after which the state is made durable, so that they can be removed
	// from the log. Default: 0, only the size in bytes matters.
	SnapshotCount uint64 `yaml:"snapshot-count"`
	// CatchUpEntries, if not 0, is the number of older entries that the log keeps for slow members. Default: 0, the log keeps up to
	// 128 MiB.
	CatchUpEntries uint64 `yaml:"snapshot-catchup-entries"`
	// StrictReconfig refuses membership changes that would cost the quorum. Default: true.
	StrictReconfig bool `yaml:"strict-reconfig"`
	// MaxLearners is the largest number of learners in the cluster; 0 allows none. Default: 1.
	MaxLearners int `yaml:"max-learners"`
}

// Limits has the limits for clients.
type Limits struct {
	// QuotaBytes is the logical size (live and not yet compacted) beyond which the NOSPACE alarm is raised; 0 means
	// 2 GiB, a negative number none.
	QuotaBytes int64 `yaml:"quota-bytes" unit:"bytes"`
	// ReserveBytes is the free disk space below which the NOSPACE alarm is raised; it is cleared again at twice that. 0 means
	// 128 MiB, a negative number turns it off.
	ReserveBytes int64 `yaml:"reserve-bytes" unit:"bytes"`
	// MaxTxnOps bounds the operations of one transaction. Default: 128.
	MaxTxnOps uint `yaml:"max-txn-ops"`
	// MaxRequestBytes bounds one request. Default: 1572864; at most 262144000.
	MaxRequestBytes uint `yaml:"max-request-bytes" unit:"bytes"`
	// MaxConcurrentStreams bounds the open streams of one connection. Default: 10000; etcd's, for `holdfast etcd`, is 4294967295.
	MaxConcurrentStreams uint32 `yaml:"max-concurrent-streams"`
}

// Keepalive holds gRPC keep-alive rules.
type Keepalive struct {
	// MinTime is the shortest interval at which a client may ping. Default: 5s.
	MinTime time.Duration `yaml:"min-time"`
	// Interval is how long a connection may be silent before the server pings it; 0 turns it off. Default: 2h.
	Interval time.Duration `yaml:"interval"`
	// Timeout is how long the answer to a ping may take; 0 turns it off. Default: 20s.
	Timeout time.Duration `yaml:"timeout"`
}

// Compaction holds automatic compaction.
type Compaction struct {
	// Mode is periodic or revision. Default: periodic.
	Mode string `yaml:"mode"`
	// Retention is how much history is kept: a duration (or a number of hours) with periodic, a number of revisions
	// with revision. Default: 0, no automatic compaction.
	Retention string `yaml:"retention"`
	// BatchLimit, if not 0, is how many compacted rows are processed in one batch that removes them. Default: 0, which means
	// 128, and more while clients write much; with a SleepInterval 1000.
	BatchLimit uint64 `yaml:"batch-limit"`
	// SleepInterval is the pause after each of those batches. Default: 0: while clients write, a pause is as long as the batch before it.
	SleepInterval time.Duration `yaml:"sleep-interval"`
}

// Auth holds user authentication.
type Auth struct {
	// Token is simple, or jwt,pub-key=FILE,priv-key=FILE,sign-method=METHOD,ttl=DURATION. Default: simple.
	Token string `yaml:"token"`
	// TokenTTL is the life of a simple token: seconds, or a duration. Default: 300.
	TokenTTL uint `yaml:"token-ttl" unit:"seconds"`
	// BcryptCost is the cost of hashing a password, 4 to 31. Default: 10.
	BcryptCost uint `yaml:"bcrypt-cost"`
}

// TLS holds protocol versions, suites and certificate files.
type TLS struct {
	// MinVersion is TLS1.2 or TLS1.3. Default: TLS1.3 (server), TLS1.2 (etcd).
	MinVersion string `yaml:"min-version"`
	// MaxVersion is TLS1.2 or TLS1.3; empty: the newest. Default: empty.
	MaxVersion string `yaml:"max-version"`
	// CipherSuites restricts the suites of TLS 1.2, by Go's names. Default: Go's choice.
	CipherSuites []string `yaml:"cipher-suites"`
	// StaleTrust is how long a member of `holdfast server` without a leader answers holders of certificates other than admins, although it
	// hears of no revocation. Default: 0, which is no limit.
	StaleTrust time.Duration `yaml:"stale-trust"`
	// CloseExpired closes a client's connections when its certificate expires. `holdfast server` always does; etcd and Consul never do.
	CloseExpired bool `yaml:"-"`
	// Client and Peer are the files of the two sides.
	Client TLSFiles `yaml:"-"`
	Peer   TLSFiles `yaml:"-"`
	// SelfSignedYears is the life of the certificates that AutoTLS makes, in years. Default: 1.
	SelfSignedYears uint `yaml:"-"`
}

// TLSFiles names the PEM files of one side and who may connect to it. All of them are read again when they change.
type TLSFiles struct {
	CertFile, KeyFile             string   // the certificate for incoming connections
	ClientCertFile, ClientKeyFile string   // the certificate for outgoing connections; empty: CertFile, KeyFile
	ClientCertAuth                bool     // require a client certificate
	TrustedCAFile                 string   // the trusted CAs; even without ClientCertAuth it requires a client certificate
	CRLFile                       string   // PEM or DER, several lists possible
	AllowedCNs                    []string // common names that may connect; empty: all
	AllowedHostnames              []string // subject alternative names that may connect; empty: all
	SkipClientSANVerify           bool     // peer side: do not compare the certificate's SANs with the remote address
	AutoTLS                       bool     // use a self-signed certificate if none is given
}

// Given reports whether a certificate or key file is set.
func (t TLSFiles) Given() bool { return t.CertFile != "" || t.KeyFile != "" }

// Watch holds watch settings.
type Watch struct {
	// ProgressInterval is the time between progress notifications. Default: 10m.
	ProgressInterval time.Duration `yaml:"progress-interval"`
}

// Checks holds consistency checks between members and the warnings about slow requests.
type Checks struct {
	// CorruptCheckInterval is the time between comparisons of the members' hashes; 0 turns them off. Default: 0.
	CorruptCheckInterval time.Duration `yaml:"corrupt-check-interval"`
	// WarnUnary is how long a unary request may take before it is logged. Default: 300ms.
	WarnUnary time.Duration `yaml:"warn-unary"`
	// WarnApply is how long applying may take before it is logged. Default: 100ms.
	WarnApply time.Duration `yaml:"warn-apply"`
}

// Web holds the HTTP side.
type Web struct {
	// Gateway serves the JSON gateway under /v3. Default: true.
	Gateway bool `yaml:"gateway"`
	// Pprof serves /debug/pprof. Default: false.
	Pprof bool `yaml:"pprof"`
	// MetricsLevel is basic or extensive (adds latency histograms of the gRPC methods). Default: basic.
	MetricsLevel string `yaml:"metrics-level"`
	// CORS lists the origins from which browsers may send requests; * means all. Empty: all for `holdfast etcd`, otherwise only the
	// port's own origin.
	CORS []string `yaml:"-"`
	// HostWhitelist lists the allowed host names in plaintext HTTP requests; * or empty: all.
	HostWhitelist []string `yaml:"-"`
}

// Log holds logging.
type Log struct {
	// Level is debug, info, warn or error (etcd's panic and fatal mean error). Default: info.
	Level string `yaml:"level"`
	// Format is text (server's default), json (etcd's default) or console.
	Format string `yaml:"format"`
	// Outputs lists stderr, stdout, default (stderr) and files. Default: stderr.
	Outputs []string `yaml:"outputs"`
	// Rotate turns on the rotation of one output file, as Rotation says.
	Rotate bool `yaml:"-"`
	// Rotation is etcd's rotation object as JSON.
	Rotation string `yaml:"-"`
	// Syslog is the facility (LOCAL0, DAEMON, …) for logging to this host's syslog too; empty: no syslog.
	Syslog string `yaml:"-"`
}

// Bootstrap says how an empty member of `holdfast etcd` finds its cluster, and where a member with data finds the others.
type Bootstrap struct {
	// InitialCluster is name=url,name=url,…
	InitialCluster string
	// State is new or existing.
	State string
	// Token distinguishes clusters with equal URLs.
	Token string
	// ForceNewCluster makes this member the only one of its cluster, keeping its data.
	ForceNewCluster bool
	// WALDir is where etcd has kept its write-ahead log, if not in the data directory. Only the import reads it.
	WALDir string
	// Restore says that the empty directory gets the data of a backup.
	Restore bool
	// Discovery is etcd's v3 discovery through another cluster.
	Discovery Discovery
	// SRVDomain and SRVName find the cluster through DNS SRV records.
	SRVDomain, SRVName string
}

// Discovery is etcd's v3 discovery through another cluster.
type Discovery struct {
	Endpoints                             []string
	Token                                 string
	DialTimeout, RequestTimeout           time.Duration
	KeepaliveTime, KeepaliveTimeout       time.Duration
	InsecureTransport, InsecureSkipVerify bool
	CertFile, KeyFile, CACertFile         string
	User, Password                        string
}

// Gates has those feature gates of etcd that have an effect here.
type Gates struct {
	// SetMemberLocalAddr dials peers from the first advertised address that is not loopback.
	SetMemberLocalAddr bool
	// NotServingOnDefrag makes the gRPC health service return NOT_SERVING during a defragmentation.
	NotServingOnDefrag bool
}

// Server returns the defaults of `holdfast server`.
func Server() *Config {
	c := common()
	c.Mode = ModeServer
	c.Name = hostName()
	c.DataDir = "holdfast.data"
	c.Listen.Client = MustURLs("https://0.0.0.0:2379")
	c.Listen.Peer = MustURLs("https://0.0.0.0:2380")
	c.Listen.Public = MustURLs("https://0.0.0.0:2378")
	c.TLS.MinVersion = "TLS1.3"
	c.Seal.EncryptionPrefix = "/registry"
	c.Limits.MaxConcurrentStreams = 10_000
	c.Web.CORS = nil
	c.Tracing.ServiceName = "holdfast"
	c.Log.Format = "text"
	return c
}

// Etcd returns the defaults of `holdfast etcd`, which are etcd's.
func Etcd() *Config {
	c := common()
	c.Mode = ModeEtcd
	c.Name = DefaultName
	c.Listen.Client = MustURLs(defaultClientURL)
	c.Listen.Peer = MustURLs(defaultPeerURL)
	c.Advertise.Client = MustURLs(defaultClientURL)
	c.Advertise.Peer = MustURLs(defaultPeerURL)
	c.TLS.MinVersion = "TLS1.2"
	c.Log.Format = "json"
	c.Log.Outputs = []string{"default"}
	c.Bootstrap.State = "new"
	c.Bootstrap.Token = "etcd-cluster"
	c.Tracing = Tracing{Endpoint: "localhost:4317", ServiceName: "etcd"}
	c.Bootstrap.InitialCluster = DefaultName + "=" + defaultPeerURL
	return c
}

const (
	defaultClientURL = "http://localhost:2379"
	defaultPeerURL   = "http://localhost:2380"

	// DefaultName is etcd's name for a member without a configured name.
	DefaultName = "default"
)

func common() *Config {
	return &Config{
		Seal: Seal{ScrubBytesPerSecond: 4 << 20},
		Raft: Raft{
			Heartbeat: 100 * time.Millisecond, Election: time.Second, StrictReconfig: true, MaxLearners: 1,
		},
		Limits: Limits{MaxTxnOps: 128, MaxRequestBytes: 1572864, MaxConcurrentStreams: math.MaxUint32},
		Keepalive: Keepalive{
			MinTime: 5 * time.Second, Interval: 2 * time.Hour, Timeout: 20 * time.Second,
		},
		Compaction: Compaction{Mode: "periodic", Retention: "0"},
		Auth:       Auth{Token: "simple", TokenTTL: 300, BcryptCost: 10},
		TLS:        TLS{SelfSignedYears: 1},
		Watch:      Watch{ProgressInterval: 10 * time.Minute},
		Checks:     Checks{WarnUnary: 300 * time.Millisecond, WarnApply: 100 * time.Millisecond},
		Web:        Web{Gateway: true, MetricsLevel: "basic", CORS: []string{"*"}, HostWhitelist: []string{"*"}},
		Log: Log{
			Level: "info", Outputs: []string{"stderr"},
			Rotation: `{"maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": false, "compress": false}`,
		},
		Bootstrap: Bootstrap{Discovery: Discovery{
			DialTimeout: 2 * time.Second, RequestTimeout: 5 * time.Second,
			KeepaliveTime: 2 * time.Second, KeepaliveTimeout: 6 * time.Second, InsecureTransport: true,
		}},
	}
}

// ConsulAgent returns those defaults of `holdfast consul agent` that do not depend on other settings.
func ConsulAgent() *Config {
	c := common()
	c.Mode = ModeConsul
	c.Name = hostName()
	c.TLS.MinVersion = "TLS1.2"
	c.Log.Format = "text"
	c.Log.Outputs = []string{"stdout"}
	c.Consul = &Consul{Autopilot: autopilot.Defaults()}
	return c
}

func hostName() string {
	name, err := os.Hostname()
	if err != nil || name == "" {
		return DefaultName
	}
	return name
}

// YAML returns the effective configuration in the format of ReadFile, without the join token.
func (c *Config) YAML() ([]byte, error) {
	shown := *c
	if shown.Join != "" {
		shown.Join = "(set, not shown)"
	}
	return yaml.Marshal(&shown)
}

// Joins reports whether an empty member has to join a cluster instead of creating one.
func (c *Config) Joins() bool { return c.MustJoin || c.Join != "" || c.JoinFile != "" }

// JoinToken returns the join token, or an error that names the source without one.
func (c *Config) JoinToken() (string, error) {
	text, from := c.Join, "the token of --join or HOLDFAST_JOIN"
	if c.JoinFile != "" {
		token, err := userfile.ReadSecret(c.JoinFile)
		if err != nil {
			return "", fmt.Errorf("--join-file: %w", err)
		}
		text, from = token, "--join-file "+c.JoinFile
	}
	if text = userfile.Trim(text); text == "" {
		return "", fmt.Errorf("%s is empty", from)
	}
	return text, nil
}

// Package config defines the configuration of a Holdfast member. Every command that starts a member
// uses it.
//
// The package defines each setting once, with its default, unit and limits. It reads the strict
// YAML file of `holdfast server` and validates a configuration before any resource is opened. The
// comments on the struct fields are the source of the configuration reference, so they are written
// for operators. etcd's flags are handled by package etcdflags, which fills in the same Config.
//
// An unknown key is an error. The zero Config is invalid; start from Server or Etcd. Fields tagged
// `yaml:"-"` cannot be set in the configuration file, because `holdfast server` controls them
// itself. They exist mainly for `holdfast etcd`.
package config

import (
	"fmt"
	"math"
	"os"
	"time"

	"go.yaml.in/yaml/v4"

	"holdfast.dev/holdfast/internal/base/autopilot"
	"holdfast.dev/holdfast/internal/base/userfile"
)

// Mode identifies the command that started the member. It determines the defaults, the permissions
// that apply while user authentication is disabled, and the log format.
type Mode string

// Server modes.
const (
	ModeServer Mode = "server" // secure by default, with a built-in CA and mutual TLS everywhere
	ModeEtcd   Mode = "etcd"   // drop-in replacement for etcd, with etcd's flags and defaults; all requests are allowed while authentication is disabled
	ModeConsul Mode = "consul" // drop-in replacement for a Consul agent, with Consul's keys and defaults; all requests are allowed while ACLs are disabled
)

// Config is the configuration of one member.
type Config struct {
	// Mode is set by the subcommand, never by the file.
	Mode Mode `yaml:"-"`

	// Name is the member's name, as shown by `member list`. Default: the host name (server),
	// "default" (etcd).
	Name string `yaml:"name"`

	// DataDir is the directory that stores all of the member's data, encrypted at rest. Default:
	// holdfast.data (server), NAME.etcd (etcd), in the working directory.
	DataDir string `yaml:"data-dir"`

	// Datacenter is the name of the cluster in Consul's API and in DNS. It is fixed when the cluster
	// is created, and a member with another value does not start. Default: HOLDFAST_DATACENTER,
	// otherwise the cluster's name, which is dc1 in a new cluster.
	Datacenter string `yaml:"datacenter,omitempty"`

	// Domain is the DNS domain of the service catalog. It is fixed like datacenter. Default:
	// HOLDFAST_DOMAIN, otherwise the cluster's domain, which is consul in a new cluster.
	Domain string `yaml:"domain,omitempty"`

	// Listen configures the addresses on which the member listens.
	Listen Listen `yaml:"listen"`

	// Advertise configures the addresses that clients and peers use to reach the member.
	Advertise Advertise `yaml:"advertise"`

	// Join is the token with which a new member joins an existing cluster. Create it with `holdfast
	// token create`. It is ignored once the member has joined. An unused token is a secret, so
	// prefer --join-file or HOLDFAST_JOIN to storing it in the configuration file.
	Join string `yaml:"join"`

	// JoinFile is the path of a file that contains the join token. It takes precedence over join.
	// Default: none.
	JoinFile string `yaml:"join-file"`

	// MustJoin is set if a token, even an empty one, was given on the command line or in
	// HOLDFAST_JOIN. An empty member then never bootstraps a new cluster.
	MustJoin bool `yaml:"-"`

	// Cluster lets every member start with the same configuration; see `holdfast init`.
	Cluster Cluster `yaml:"cluster,omitempty"`
	// Seal configures encryption at rest.
	Seal Seal `yaml:"seal"`
	// Audit configures which key accesses are written to the audit log, in addition to the events
	// that are always logged, and where the log is forwarded.
	Audit Audit `yaml:"audit"`

	// Raft configures consensus timing, log retention and membership rules.
	Raft Raft `yaml:"raft"`

	// Limits configures storage quotas and request limits.
	Limits Limits `yaml:"limits"`

	// Keepalive configures gRPC keepalive pings.
	Keepalive Keepalive `yaml:"keepalive"`

	// Compaction configures the automatic compaction of key history.
	Compaction Compaction `yaml:"compaction"`

	// Auth configures user authentication.
	Auth Auth `yaml:"auth"`

	// TLS configures protocol versions and cipher suites and, for `holdfast etcd`, certificate
	// files.
	TLS TLS `yaml:"tls"`

	// Watch configures watches.
	Watch Watch `yaml:"watch"`

	// Checks configures consistency checks between members and warnings about slow requests.
	Checks Checks `yaml:"checks"`

	// Web configures the HTTP endpoints: the JSON gateway, metrics and profiling.
	Web Web `yaml:"web"`

	// Log configures logging.
	Log Log `yaml:"log"`

	// Tracing configures the export of request traces.
	Tracing Tracing `yaml:"tracing"`

	// SkipEntry is the INDEX:HASH of a log entry to skip because applying it crashes the members.
	// It is available only as a flag, because it is needed for a single start.
	SkipEntry string `yaml:"-"`

	// Bootstrap configures how an empty `holdfast etcd` member finds its cluster.
	Bootstrap Bootstrap `yaml:"-"`

	// Gates holds the etcd feature gates that Holdfast implements.
	Gates Gates `yaml:"-"`

	// Consul is the configuration of `holdfast consul agent`. It is nil for other commands.
	Consul *Consul `yaml:"-"`

	file *file // the file loaded by ReadFile; nil if there is none
}

// Listen configures the addresses on which a member listens. URLs can use the schemes http, https,
// unix and unixs. The http and unix schemes serve plaintext; `holdfast server` accepts them only
// for listen.pki and for listen.metrics on the local host.
type Listen struct {
	// Client lists the URLs that serve the gRPC API to clients. Unless listen.http is set, they
	// also serve the JSON gateway and HTTP endpoints such as /health and /metrics.
	Client URLs `yaml:"client"`
	// HTTP lists separate URLs for the JSON gateway, /health and /metrics. If it is set, the client
	// URLs no longer serve these endpoints.
	HTTP URLs `yaml:"http"`
	// Metrics lists additional URLs that serve /metrics and /health. With `holdfast server`, a
	// plaintext URL must be a loopback address or a Unix socket.
	Metrics URLs `yaml:"metrics"`
	// Peer lists the URLs that accept connections from other members.
	Peer URLs `yaml:"peer"`
	// Public lists the URLs for requests that need no client certificate: downloading the root
	// certificate, joining the cluster, and liveness checks. It applies only to `holdfast server`.
	Public URLs `yaml:"public"`
	// Consul lists the URLs that serve Consul's HTTP API over mutual TLS. It applies only to
	// `holdfast server`. Default: empty (disabled).
	Consul URLs `yaml:"consul"`
	// DNS is the ADDRESS:PORT on which the service catalog is served over DNS, using both UDP and
	// TCP. Default: empty (disabled).
	DNS string `yaml:"dns"`
	// Gossip is the ADDRESS:PORT (UDP and TCP) for encrypted gossip, which members and agents use
	// for failure detection. The cluster generates the gossip key. Default: empty (disabled).
	Gossip string `yaml:"gossip"`
	// CFSSL maps the name of a CA created with `holdfast ca create NAME` to the https URLs that serve
	// it over the CFSSL protocol, which Docker Swarm uses for external CAs. It applies only to
	// `holdfast server`.
	CFSSL map[string]URLs `yaml:"cfssl"`
	// PKI lists the plain HTTP URLs that serve certificate revocation lists (CRLs), CA certificates
	// and OCSP responses without authentication. It applies only to `holdfast server`. Default:
	// empty (disabled).
	PKI URLs `yaml:"pki"`
	// Probe lists the plain HTTP URLs that answer /livez and /readyz without authentication, and
	// only with a status code. Default: empty (disabled).
	Probe URLs `yaml:"probe,omitempty"`
	// AdminSocket is the path of a Unix socket on which root and the member's user are admins
	// without a key. The value off disables the socket. Default: /run/holdfast-admin/admin.sock in the
	// packaged service, and otherwise a socket in the user's configuration directory.
	AdminSocket string `yaml:"admin-socket"`
	// AdminGroup is the name or ID of a group whose members are also admins on the admin socket.
	// Default: none.
	AdminGroup string `yaml:"admin-group"`
	// ReusePort and ReuseAddress set SO_REUSEPORT and SO_REUSEADDR on every TCP listener.
	ReusePort    bool `yaml:"-"`
	ReuseAddress bool `yaml:"-"`
}

// Advertise configures the addresses that clients and peers use to reach a member. `holdfast
// server` derives any URL that is not set from the listen URL and advertise.host.
type Advertise struct {
	// Host is the DNS name or IP address that clients and peers use to reach this host. It is added
	// to the member's certificates at the next start. If it is given as a URL or HOST:PORT, only
	// the host part is used. Default: the address of the first non-loopback interface, or
	// 127.0.0.1 until the host has such an address.
	Host string `yaml:"host"`
	// Names lists further DNS names and IP addresses for the member's certificates, such as those of
	// a load balancer or a Kubernetes Service. They are added at the next start. Default: none.
	Names []string `yaml:"names,omitempty"`
	// Client lists the URLs advertised to clients. Default: derived from listen.client and
	// advertise.host.
	Client URLs `yaml:"client"`
	// Peer lists the URLs advertised to other members. Default: derived from listen.peer and
	// advertise.host.
	Peer URLs `yaml:"peer"`
}

// Seal configures encryption at rest.
type Seal struct {
	// KEK is the location of the key encryption key (KEK): file:PATH, env:VARIABLE,
	// passphrase-file:PATH, recovery-file:PATH (a recovery code), credential:NAME (a systemd
	// credential), kms:SOCKET (a Kubernetes KMS v2 plugin), transit:URL (Vault or OpenBao) or
	// tpm:DEVICE. Default: a file outside the data directory that is created on the first start,
	// in the user's configuration directory (server) or at DATA-DIR.kek (etcd).
	KEK string `yaml:"kek"`
	// ScrubBytesPerSecond is the rate, in bytes per second, at which the background scrub reads
	// encrypted files to detect corruption. A value of 0 disables the scrub. Default: 4 MiB.
	ScrubBytesPerSecond userfile.Size `yaml:"scrub-bytes-per-second"`
	// EncryptionConfig is the path of a Kubernetes EncryptionConfiguration file, which specifies
	// how the values of Kubernetes resources are encrypted. It applies only to `holdfast server`. A
	// member declares the configuration to the cluster at startup, and the most recently declared
	// configuration applies to all members. Starting a member without the file withdraws that
	// member's declaration. Default: none.
	EncryptionConfig string `yaml:"encryption-provider-config"`
	// EncryptionPrefix is the key prefix to which the EncryptionConfiguration applies. It must
	// match kube-apiserver's --etcd-prefix. Default: /registry.
	EncryptionPrefix string `yaml:"encryption-etcd-prefix"`
	// KeepEtcdFiles keeps the plaintext files of etcd that the member has set aside at an import,
	// instead of deleting them after seven days of healthy service.
	KeepEtcdFiles bool `yaml:"-"`
}

// Raft configures consensus timing, log retention and membership rules.
type Raft struct {
	// Heartbeat is the interval between the leader's heartbeats. It must be at least 1ms. Default:
	// 100ms.
	Heartbeat userfile.Duration `yaml:"heartbeat"`
	// Election is how long a follower waits without a heartbeat before it may start an election. It
	// must be at least 5 heartbeat intervals and at most 50s. Default: 1s.
	Election userfile.Duration `yaml:"election"`
	// SnapshotCount is the number of applied entries after which the state is flushed to disk, so
	// that those entries can be removed from the Raft log. With 0, flushes are triggered by size.
	// Default: 0.
	SnapshotCount uint64 `yaml:"snapshot-count"`
	// CatchUpEntries is the number of older entries that the Raft log retains so that slow members
	// can catch up without a snapshot. With 0, the log retains up to 128 MiB. Default: 0.
	CatchUpEntries uint64 `yaml:"snapshot-catchup-entries"`
	// StrictReconfig rejects membership changes that would break quorum. Default: true.
	StrictReconfig bool `yaml:"strict-reconfig"`
	// MaxLearners is the maximum number of learners (non-voting members) in the cluster. A value of
	// 0 allows none. Default: 1.
	MaxLearners int `yaml:"max-learners"`
}

// Limits configures storage quotas and request limits.
type Limits struct {
	// QuotaBytes is the storage quota in bytes. The NOSPACE alarm is raised when the logical size
	// of the store exceeds it, including the history that compaction.retention keeps. `holdfast
	// server` clears the alarm when there is room again. A value of 0 means 2 GiB, and a negative
	// value disables the quota.
	QuotaBytes userfile.Size `yaml:"quota-bytes"`
	// ReserveBytes is the amount of free disk space, in bytes, below which the NOSPACE alarm is
	// raised. The alarm is cleared when twice that amount is free, or earlier on a small volume. A
	// value of 0 means 128 MiB, and a negative value disables the check.
	ReserveBytes userfile.Size `yaml:"reserve-bytes"`
	// CacheBytes is the size in bytes to which the table cache grows with the store, between
	// 64 MiB and 1 TiB. A value of 0 means a quarter of the memory limit (the cgroup's limit or GOMEMLIMIT), or
	// 512 MiB if there is no limit.
	CacheBytes userfile.Size `yaml:"cache-bytes"`
	// MaxTxnOps is the maximum number of operations in one transaction. It must be at least 1.
	// Default: 128.
	MaxTxnOps uint `yaml:"max-txn-ops"`
	// MaxRequestBytes is the maximum size of one request in bytes. It must be between 1 and
	// 262144000 (250 MiB). Default: 1572864 (1.5 MiB).
	MaxRequestBytes userfile.Size `yaml:"max-request-bytes"`
	// MaxConcurrentStreams is the maximum number of concurrent streams on one client connection.
	// Default: 10000 (server), 4294967295 (etcd).
	MaxConcurrentStreams uint32 `yaml:"max-concurrent-streams"`
}

// Keepalive configures gRPC keepalive pings.
type Keepalive struct {
	// MinTime is the minimum interval that a client must leave between keepalive pings. Default:
	// 5s.
	MinTime userfile.Duration `yaml:"min-time"`
	// Interval is how long a connection may be idle before the server pings it. A value of 0
	// selects the default. Default: 2h.
	Interval userfile.Duration `yaml:"interval"`
	// Timeout is how long the server waits for the response to a ping before it closes the
	// connection. A value of 0 selects the default. Default: 20s.
	Timeout userfile.Duration `yaml:"timeout"`
}

// Compaction configures the automatic compaction of key history.
type Compaction struct {
	// Mode selects how compaction.retention is interpreted: periodic retains history by age, and
	// revision retains a number of revisions. Default: periodic.
	Mode string `yaml:"mode"`
	// Retention is the amount of key history to retain. In periodic mode, it is a duration or a
	// number of hours. In revision mode, it is a number of revisions. A value of 0 disables
	// automatic compaction. If it is empty, `holdfast server` keeps as much history as fits, and
	// compacts the oldest history when a write would exceed a quota. Default: empty (server), 0
	// (etcd).
	Retention string `yaml:"retention"`
	// BatchLimit is the number of rows processed in each batch when compacted history is deleted.
	// With 0, the batch size starts at 128 and grows with the write load, or is 1000 if
	// compaction.sleep-interval is set. Default: 0.
	BatchLimit uint64 `yaml:"batch-limit"`
	// SleepInterval is the pause between batches when compacted history is deleted. With 0, each
	// pause lasts as long as the preceding batch while clients are writing. Default: 0.
	SleepInterval userfile.Duration `yaml:"sleep-interval"`
}

// Auth configures user authentication.
type Auth struct {
	// Token selects the type of authentication token: simple, or
	// jwt,pub-key=FILE,priv-key=FILE,sign-method=METHOD,ttl=DURATION. Default: simple.
	Token string `yaml:"token"`
	// TokenTTL is the lifetime of a simple token, given in seconds or as a duration. Default: 300.
	TokenTTL userfile.Seconds `yaml:"token-ttl"`
	// BcryptCost is the bcrypt cost factor for hashing passwords. It must be between 4 and 31.
	// Default: 10.
	BcryptCost uint `yaml:"bcrypt-cost"`
	// AdminKey selects whether the member creates an unencrypted admin key for its client context.
	// With none, the context uses the admin socket. With file, the member always writes a key. With
	// auto, it writes a key unless `holdfast context remove-key` has removed the key. Default: auto.
	AdminKey string `yaml:"admin-key"`
	// PasswordClients is an insecure setting. It lets clients without a certificate connect over TLS, log
	// in to the etcd API, and act as that etcd user. They have no access while authentication is
	// disabled. It applies only to `holdfast server`, from feature level 11. Default: false.
	PasswordClients bool `yaml:"password-clients,omitempty"`
}

// Values of Auth.AdminKey.
const (
	AdminKeyAuto = "auto"
	AdminKeyFile = "file"
	AdminKeyNone = "none"
)

// NoAdminSocket is the value of Listen.AdminSocket that disables the socket.
const NoAdminSocket = "off"

// TLS configures protocol versions, cipher suites and certificate files.
type TLS struct {
	// MinVersion is the minimum TLS version, either TLS1.2 or TLS1.3. Default: TLS1.3 (server),
	// TLS1.2 (etcd).
	MinVersion string `yaml:"min-version"`
	// MaxVersion is the maximum TLS version, either TLS1.2 or TLS1.3. If it is empty, the latest
	// supported version is allowed. Default: empty.
	MaxVersion string `yaml:"max-version"`
	// CipherSuites lists the allowed TLS 1.2 cipher suites by their names in Go's crypto/tls. It
	// cannot be set if the minimum version is TLS1.3. Default: Go's default suites.
	CipherSuites []string `yaml:"cipher-suites"`
	// StaleTrust is how long a `holdfast server` member that has no leader keeps serving clients
	// other than admins. Without a leader, the member cannot learn about revoked certificates. A
	// nonzero value must be at least 5 election timeouts. Default: 0 (no limit).
	StaleTrust userfile.Duration `yaml:"stale-trust"`
	// CloseExpired closes a client's connections when its certificate expires. `holdfast server`
	// always does this; etcd and Consul never do.
	CloseExpired bool `yaml:"-"`
	// Client and Peer hold the TLS files for client and peer connections.
	Client TLSFiles `yaml:"-"`
	Peer   TLSFiles `yaml:"-"`
	// Unenforced describes removed settings that ask for certificate checks but have no effect.
	Unenforced []string `yaml:"-"`
	// SelfSignedYears is the lifetime, in years, of the certificates that AutoTLS generates.
	// Default: 1.
	SelfSignedYears uint `yaml:"-"`
}

// TLSFiles holds the PEM files and access restrictions for client or peer connections. The files
// are reloaded when they change.
type TLSFiles struct {
	CertFile, KeyFile             string   // the certificate for incoming connections
	ClientCertFile, ClientKeyFile string   // the certificate for outgoing connections; defaults to CertFile and KeyFile
	ClientCertAuth                bool     // require a client certificate
	TrustedCAFile                 string   // the trusted CAs; setting it requires client certificates even without ClientCertAuth
	CRLFile                       string   // PEM or DER; may contain several CRLs
	AllowedCNs                    []string // common names that may connect; empty allows all
	AllowedHostnames              []string // subject alternative names that may connect; empty allows all
	SkipClientSANVerify           bool     // peers only: do not check the certificate's SANs against the remote address
	AutoTLS                       bool     // use a self-signed certificate if none is given
}

// Given reports whether a certificate or key file is set.
func (t TLSFiles) Given() bool { return t.CertFile != "" || t.KeyFile != "" }

// Watch configures watches.
type Watch struct {
	// ProgressInterval is the interval between progress notifications for watches that request
	// them. Default: 10m.
	ProgressInterval userfile.Duration `yaml:"progress-interval"`
}

// Checks configures consistency checks between members and warnings about slow requests.
type Checks struct {
	// CorruptCheckInterval is the interval at which the members' data hashes are compared to detect
	// corruption. A value of 0 disables the check. Default: 0.
	CorruptCheckInterval userfile.Duration `yaml:"corrupt-check-interval"`
	// WarnUnary is the duration above which a unary request is logged as slow. Default: 300ms.
	WarnUnary userfile.Duration `yaml:"warn-unary"`
	// WarnApply is the duration above which applying a request is logged as slow. Default: 100ms.
	WarnApply userfile.Duration `yaml:"warn-apply"`
}

// Web configures the HTTP endpoints.
type Web struct {
	// Gateway enables the JSON gateway under /v3. Default: true.
	Gateway bool `yaml:"gateway"`
	// Pprof enables the profiling endpoints under /debug/pprof. Default: false.
	Pprof bool `yaml:"pprof"`
	// MetricsLevel is the level of detail of the metrics, either basic or extensive. The extensive
	// level adds latency histograms for gRPC methods. Default: basic.
	MetricsLevel string `yaml:"metrics-level"`
	// CORS lists the origins from which browsers may send requests, where * allows all. If it is
	// empty, `holdfast etcd` allows all origins, and the other modes allow only same-origin
	// requests.
	CORS []string `yaml:"-"`
	// HostWhitelist lists the host names allowed in plaintext HTTP requests. An empty list or *
	// allows all.
	HostWhitelist []string `yaml:"-"`
}

// Log configures logging.
type Log struct {
	// Level is the minimum level of logged messages: debug, info, warn or error. The etcd levels
	// panic and fatal are treated as error. Default: info.
	Level string `yaml:"level"`
	// Format is the log format: text, json or console. Default: text (server), json (etcd).
	Format string `yaml:"format"`
	// Outputs lists the log destinations. Each is stderr, stdout, default (which means stderr) or
	// a file path. Default: stderr.
	Outputs []string `yaml:"outputs"`
	// Rotate enables rotation of a single log file, as configured by Rotation.
	Rotate bool `yaml:"-"`
	// Rotation is etcd's log rotation configuration in JSON.
	Rotation string `yaml:"-"`
	// Syslog is the facility, such as LOCAL0 or DAEMON, for additional logging to the local syslog.
	// If it is empty, syslog is not used.
	Syslog string `yaml:"-"`
}

// Bootstrap configures how an empty `holdfast etcd` member finds its cluster, and where a member
// with data finds its peers.
type Bootstrap struct {
	// InitialCluster lists the initial members as comma-separated name=url pairs.
	InitialCluster string
	// State is "new" or "existing".
	State string
	// Token distinguishes clusters that use the same URLs.
	Token string
	// ForceNewCluster makes this member the only member of its cluster and keeps its data.
	ForceNewCluster bool
	// Salvage makes ForceNewCluster keep the revisions and the history, for a copy that an admin only
	// reads.
	Salvage bool
	// WALDir is the location of etcd's write-ahead log, if it was outside the data directory. It is
	// read only during an import.
	WALDir string
	// Restore indicates that the empty data directory is being restored from a backup.
	Restore bool
	// Discovery configures a discovery service, with which the initial members register.
	Discovery Discovery
	// SRVDomain and SRVName configure cluster discovery through DNS SRV records.
	SRVDomain, SRVName string
}

// OnlyDiscoveryURL reports whether the discovery URL is the only source of the initial members.
func (b *Bootstrap) OnlyDiscoveryURL() bool {
	return b.Discovery.URL != "" && b.InitialCluster == "" && b.SRVDomain == "" && len(b.Discovery.Endpoints) == 0
}

// Discovery configures etcd's discovery protocols: v2 with URL, and v3 with Endpoints and Token. URL
// and Proxy are validated only when they are used, because a member with data ignores them.
type Discovery struct {
	URL, Proxy string
	// URLFromFlag is true if URL is from the command line. Earlier releases ignored the variable and
	// the file key, so a conflict with either is only logged.
	URLFromFlag bool

	Endpoints                             []string
	Token                                 string
	DialTimeout, RequestTimeout           time.Duration
	KeepaliveTime, KeepaliveTimeout       time.Duration
	InsecureTransport, InsecureSkipVerify bool
	CertFile, KeyFile, CACertFile         string
	User, Password                        string
}

// Gates holds the etcd feature gates that Holdfast implements.
type Gates struct {
	// SetMemberLocalAddr dials peers from the first advertised non-loopback address.
	SetMemberLocalAddr bool
	// NotServingOnDefrag makes the gRPC health service return NOT_SERVING during a defragmentation.
	NotServingOnDefrag bool
}

// Server returns the defaults of `holdfast server`.
func Server() *Config {
	c := common()
	c.Mode = ModeServer
	c.Name = hostName()
	c.DataDir = defaultDataDir
	c.Listen.Client = MustURLs("https://0.0.0.0:2379")
	c.Listen.Peer = MustURLs("https://0.0.0.0:2380")
	c.Listen.Public = MustURLs("https://0.0.0.0:2378")
	c.TLS.MinVersion = "TLS1.3"
	c.Seal.EncryptionPrefix = "/registry"
	c.Limits.MaxConcurrentStreams = 10_000
	c.Compaction.Retention = ""
	c.Web.CORS = nil
	c.Tracing.ServiceName = "holdfast"
	c.Log.Format = "text"
	return c
}

// Etcd returns the defaults of `holdfast etcd`, which match etcd's defaults.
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
			Heartbeat: userfile.Duration(100 * time.Millisecond), Election: userfile.Duration(time.Second), StrictReconfig: true, MaxLearners: 1,
		},
		Limits: Limits{MaxTxnOps: 128, MaxRequestBytes: 1572864, MaxConcurrentStreams: math.MaxUint32},
		Keepalive: Keepalive{
			MinTime: userfile.Duration(5 * time.Second), Interval: userfile.Duration(2 * time.Hour), Timeout: userfile.Duration(20 * time.Second),
		},
		Compaction: Compaction{Mode: "periodic", Retention: "0"},
		Auth:       Auth{Token: "simple", TokenTTL: 300, BcryptCost: 10, AdminKey: AdminKeyAuto},
		TLS:        TLS{SelfSignedYears: 1},
		Watch:      Watch{ProgressInterval: userfile.Duration(10 * time.Minute)},
		Checks:     Checks{WarnUnary: userfile.Duration(300 * time.Millisecond), WarnApply: userfile.Duration(100 * time.Millisecond)},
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

// ConsulAgent returns the defaults of `holdfast consul agent`, except for defaults that depend on
// other settings.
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

// CompactsOnDemand reports whether the member compacts the oldest history when a write would exceed a
// quota.
func (c *Config) CompactsOnDemand() bool { return c.Mode == ModeServer && c.Compaction.Retention == "" }

// Joins reports whether an empty member must join an existing cluster instead of bootstrapping a
// new cluster.
func (c *Config) Joins() bool { return c.MustJoin || c.Join != "" || c.JoinFile != "" }

// JoinToken returns the join token. If the token is empty, the error names its source.
func (c *Config) JoinToken() (string, error) {
	text, from := c.Join, "the token in --join or HOLDFAST_JOIN"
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

package agent

import (
	"encoding/json"
	"time"

	"holdfast.dev/holdfast/internal/store/catalog"
)

// Duration is a duration in a definition, written as a string such as "10s" or as a number of
// nanoseconds.
type Duration time.Duration

// ServiceDefinition is a service registration in Consul's JSON format. Key matching ignores case
// and underscores, so that the API and configuration files can share the type. An unknown key is an
// error.
type ServiceDefinition struct {
	ID                string                     `json:",omitempty"` // defaults to Name
	Name              string                     `json:",omitempty"`
	Tags              []string                   `json:",omitempty"`
	Port              int                        `json:",omitempty"`
	Address           string                     `json:",omitempty"`
	SocketPath        string                     `json:",omitempty"`
	TaggedAddresses   map[string]catalog.Address `json:",omitempty"`
	Meta              map[string]string          `json:",omitempty"`
	Weights           *catalog.Weights           `json:",omitempty"` // both weights default to 1
	EnableTagOverride bool                       `json:",omitempty"` // tags in the catalog take precedence
	Locality          *Locality                  `json:",omitempty"` // informational; stored in catalog.Service.Extra under "Locality"
	Check             *CheckDefinition           `json:",omitempty"`
	Checks            []CheckDefinition          `json:",omitempty"`
	Token             string                     `json:",omitempty"` // ACL token with which the service and its checks are synced

	// These fields belong to unsupported features. They are parsed only to report a clear error.
	Kind      string          `json:",omitempty"`
	Proxy     json.RawMessage `json:",omitempty"`
	Connect   json.RawMessage `json:",omitempty"`
	Ports     json.RawMessage `json:",omitempty"`
	Namespace string          `json:",omitempty"` // only "default" is accepted
	Partition string          `json:",omitempty"` // only "default" is accepted
}

// Locality is where a service runs.
type Locality struct {
	Region string
	Zone   string
}

// CheckDefinition is a health check registration. It must specify exactly one check type: TTL,
// HTTP, TCP, UDP, GRPC, Args or an alias.
type CheckDefinition struct {
	ID        string `json:",omitempty"` // defaults to CheckID, Name, or an ID derived from the service ID
	CheckID   string `json:",omitempty"`
	Name      string `json:",omitempty"`
	Notes     string `json:",omitempty"`
	ServiceID string `json:",omitempty"` // empty for a node-level check
	Status    string `json:",omitempty"` // initial status; defaults to critical
	Token     string `json:",omitempty"` // ACL token with which the check is synced; defaults to its service's

	TTL           Duration            `json:",omitempty"`
	HTTP          string              `json:",omitempty"`
	Method        string              `json:",omitempty"` // defaults to GET
	Header        map[string][]string `json:",omitempty"`
	Body          string              `json:",omitempty"`
	TCP           string              `json:",omitempty"` // host:port
	TCPUseTLS     bool                `json:",omitempty"`
	UDP           string              `json:",omitempty"` // host:port
	GRPC          string              `json:",omitempty"` // host:port[/service]
	GRPCUseTLS    bool                `json:",omitempty"`
	Args          []string            `json:",omitempty"` // a command and its arguments
	ScriptArgs    []string            `json:",omitempty"` // legacy name of Args
	AliasNode     string              `json:",omitempty"` // defaults to the local node
	AliasService  string              `json:",omitempty"` // service ID; if empty, the node's checks are aliased
	TLSServerName string              `json:",omitempty"`
	TLSSkipVerify bool                `json:",omitempty"`

	DisableRedirects bool     `json:",omitempty"` // HTTP: do not follow redirects
	Interval         Duration `json:",omitempty"`
	Timeout          Duration `json:",omitempty"`
	OutputMaxSize    int      `json:",omitempty"` // output limit in bytes; the default and maximum is 4096

	SuccessBeforePassing   int `json:",omitempty"` // consecutive successes
	FailuresBeforeWarning  int `json:",omitempty"`
	FailuresBeforeCritical int `json:",omitempty"`

	// DeregisterCriticalServiceAfter is how long the check may be critical before its service is
	// deregistered. The minimum is one minute.
	DeregisterCriticalServiceAfter Duration `json:",omitempty"`

	// These fields belong to unsupported features. They are parsed only to report a clear error.
	DockerContainerID string `json:",omitempty"`
	Shell             string `json:",omitempty"`
	Script            string `json:",omitempty"`
	H2PING            string `json:",omitempty"`
	H2PingUseTLS      bool   `json:",omitempty"`
	OSService         string `json:",omitempty"`
	Namespace         string `json:",omitempty"`
	Partition         string `json:",omitempty"`

	// registrant is stored in the index, because earlier releases refuse unknown keys here.
	registrant registrant
}

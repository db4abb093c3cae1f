package consultypes

import "encoding/json"

// Node is a catalog node.
type Node struct {
	ID              string
	Node            string
	Address         string
	Datacenter      string
	TaggedAddresses map[string]string
	Meta            map[string]string
	Locality        any    `json:",omitempty" bexpr:"-"`
	CreateIndex     uint64 `bexpr:"-"`
	ModifyIndex     uint64 `bexpr:"-"`
}

// Address is one tagged address of a service.
type Address struct {
	Address string
	Port    int
}

// Weights holds the weights of an instance in DNS SRV responses.
type Weights struct {
	Passing int
	Warning int
}

// Service is a service in the responses of health/service, catalog/node and transactions.
type Service struct {
	Kind              string `json:",omitempty"`
	ID                string
	Service           string
	Tags              []string
	Address           string
	TaggedAddresses   map[string]Address `json:",omitempty"`
	Meta              map[string]string
	Port              int
	Ports             any    `json:",omitempty" bexpr:"-"`
	SocketPath        string `json:",omitempty"`
	Weights           Weights
	EnableTagOverride bool
	Proxy             any
	Connect           any
	Locality          any `json:",omitempty" bexpr:"-"`
	PeerName          string
	CreateIndex       uint64 `bexpr:"-"`
	ModifyIndex       uint64 `bexpr:"-"`
}

// Check is a catalog check.
type Check struct {
	Node        string
	CheckID     string
	Name        string
	Status      string
	Notes       string
	Output      string
	ServiceID   string
	ServiceName string
	ServiceTags []string
	Type        string
	Interval    string
	Timeout     string
	ExposedPort int
	Definition  json.RawMessage `bexpr:"-"`
	CreateIndex uint64          `bexpr:"-"`
	ModifyIndex uint64          `bexpr:"-"`
}

// The IDs of the checks that represent maintenance mode.
const (
	NodeMaintenanceID    = "_node_maintenance"
	ServiceMaintenanceID = "_service_maintenance:" // followed by the service ID
)

// NodeServices is the response of catalog/node.
type NodeServices struct {
	Node     *Node
	Services map[string]Service
}

// NodeServiceList is the response of catalog/node-services.
type NodeServiceList struct {
	Node     *Node
	Services []Service
}

// Tally counts the instances of a service by health, in the response of holdfast/services.
type Tally struct{ Passing, Warning, Critical, Maintenance, Unchecked int }

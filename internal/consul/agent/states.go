package agent

import (
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/store/catalog"
)

// The ids and names of checks and services that agents and leaders register by themselves.
const (
	SerfHealth           = catalog.SerfHealth         // the leader's check of a node, from gossip
	ConsulService        = "consul"                   // the service of every server
	NodeMaintenanceID    = "_node_maintenance"        // the check for the maintenance mode of a node
	ServiceMaintenanceID = "_service_maintenance:"    // followed by a service's id: the check for its maintenance mode
	maintenanceNode      = "Node Maintenance Mode"    // names of these checks
	maintenanceService   = "Service Maintenance Mode" //
	serfHealthName       = "Serf Health Status"
)

// ServiceState is a service of this agent. Its Service has no indexes, because only the catalog has them.
type ServiceState struct {
	catalog.Service
	Synced bool // the catalog has its present state
}

// CheckState is a check of this agent.
type CheckState struct {
	catalog.Check
}

// Member is a gossip member.
type Member struct {
	Name                                  string
	Addr                                  string
	Port                                  uint16
	Tags                                  map[string]string
	Status                                int // Consul's numbers: 0 none, 1 alive, 2 leaving, 3 left, 4 failed
	ProtocolMin, ProtocolMax, ProtocolCur uint8
	DelegateMin, DelegateMax, DelegateCur uint8
}

// The states of a Member.
const (
	MemberNone = iota // the zero value; only tests refer to it by name
	MemberAlive
	MemberLeaving
	MemberLeft
	MemberFailed
)

// Event is a user event. The agent generates the ID. LTime is gossip's logical time at which it was fired; it is 0 in the result of
// FireEvent.
type Event struct {
	ID            string
	Name          string
	Payload       []byte
	NodeFilter    string // regular expressions; an agent that does not match does not list the event
	ServiceFilter string
	TagFilter     string
	Version       int
	LTime         uint64
}

// KeyringAnswer has the answers of all gossip members to a keyring operation. Keys are in base64.
type KeyringAnswer struct {
	Keys        map[string]int    // key -> members that have it installed
	PrimaryKeys map[string]int    // key -> members that encrypt with it
	Messages    map[string]string // member -> what went wrong there
	NumNodes    int               // number of members that were asked
}

// Error is an error with Consul's text. The text may contain input of the caller, so it must not be logged.
// Kinds: Invalid (400), NotFound (404), Denied (scripts are off: 500), Unsupported, Conflict, Unavailable.
type Error struct {
	Kind fault.Kind
	Text string
	Hint string // may be empty
}

// Error returns Consul's text.
func (e *Error) Error() string { return e.Text }

// Unwrap returns a fault of the same kind, for callers that only handle faults.
func (e *Error) Unwrap() error {
	return fault.New(e.Kind, "the agent refused it").WithHint("%s", e.Hint)
}

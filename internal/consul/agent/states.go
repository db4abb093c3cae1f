package agent

import (
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/store/catalog"
)

// IDs and names of the checks and services that agents and the leader register automatically.
const (
	SerfHealth         = catalog.SerfHealth      // node check that the leader derives from gossip
	AccessCheck        = "_agent_certificate"    // node check that the leader adds when an agent has lost its access
	ConsulService      = "consul"                // service registered for every server
	maintenanceNode    = "Node Maintenance Mode" // check names
	maintenanceService = "Service Maintenance Mode"
	serfHealthName     = "Serf Health Status"
)

// ServiceState is the state of a local service. The indexes in Service are unset, because only the
// catalog assigns them.
type ServiceState struct {
	catalog.Service
	Synced bool // the catalog is up to date
}

// CheckState is the state of a local check.
type CheckState struct {
	catalog.Check
}

// Values of Member.Status.
const (
	MemberNone = iota // the zero value; only tests refer to it by name
	MemberAlive
	MemberLeaving
	MemberLeft
	MemberFailed
)

// Event is a user event. The agent generates the ID. LTime is the Lamport time at which the event
// was fired. LTime is 0 in the result of FireEvent.
type Event struct {
	ID            string
	Name          string
	Payload       []byte
	NodeFilter    string // the filters are regular expressions; agents that do not match ignore the event
	ServiceFilter string
	TagFilter     string
	Version       int
	LTime         uint64
}

// KeyringAnswer aggregates the responses of all gossip members to a keyring operation. Keys are
// base64-encoded.
type KeyringAnswer struct {
	Keys        map[string]int    // number of members that have each key installed
	PrimaryKeys map[string]int    // number of members that use each key as primary
	Messages    map[string]string // error message by member name
	NumNodes    int               // number of members queried
}

// Error is an error with a Consul-compatible message. The message may contain caller input, so it
// must not be logged. Kind is Invalid (400), NotFound (404), Denied (500, when scripts are
// disabled), Unsupported, Conflict or Unavailable.
type Error struct {
	Kind fault.Kind
	Text string
	Hint string // may be empty
}

// Error returns the Consul-compatible message.
func (e *Error) Error() string { return e.Text }

// Unwrap returns a fault of the same kind, for callers that only handle faults.
func (e *Error) Unwrap() error {
	return fault.New(e.Kind, "the agent rejected the request").WithHint("%s", e.Hint)
}

package pkitypes

import (
	"cmp"
	"strings"
	"time"
)

// Phase is the phase of a CA rotation.
type Phase string

// The phases of a rotation, in order. Each step is one transaction. The leader performs a step
// automatically once the step would not lock out any member or client.
const (
	Idle    Phase = ""        // no rotation is in progress
	Staged  Phase = "staged"  // the next generation is trusted, but does not sign yet
	Applied Phase = "applied" // the new generation signs, and the previous generation is still trusted
)

// Rotation describes the status of a CA rotation.
type Rotation struct {
	Generation int        `json:"generation"`
	Phase      Phase      `json:"phase"` // empty if no rotation is in progress
	Since      *time.Time `json:"since,omitempty"`
	By         string     `json:"by,omitempty"`
	NewRoot    bool       `json:"newRoot,omitempty"`
	Holders    int        `json:"holders,omitempty"`
	Until      *time.Time `json:"until,omitempty"`
	Waiting    []string   `json:"waiting,omitempty"` // members that have not adopted the phase yet
	Silent     []string   `json:"silent,omitempty"`  // unreachable members, which catch up when they return

	// WaitsForApply is true if other programs than Holdfast's must load the staged root. Until is then
	// shortly before the current CA expires.
	WaitsForApply bool `json:"waitsForApply,omitempty"`

	Imported  bool     `json:"imported,omitempty"`  // the old key was imported and may have unrecorded certificates
	Addresses []string `json:"addresses,omitempty"` // URLs that appear only in certificates of the new key
	Below     []string `json:"below,omitempty"`     // services root only: CAs that are still signed by a previous root

	// These fields are set only for the cluster CA. Clients describes the ACME, EST and cfssl
	// clients, which keep the root in a file. PreviousServed is true if the public port serves them
	// a certificate that chains to the previous root until the rotation is finished.
	Clients        []string `json:"clients,omitempty"`
	PreviousServed bool     `json:"previousServed,omitempty"`

	// These fields are set only for the cluster CA. They describe the Consul agents that the next
	// step would cut off or, outside a rotation, the agents that are not enrolled.
	AgentsBehind int        `json:"agentsBehind,omitempty"`
	Agents       []Agent    `json:"agents,omitempty"`      // the first agents counted in AgentsBehind
	AgentsUntil  *time.Time `json:"agentsUntil,omitempty"` // when a staged rotation stops waiting for them

	// These fields are set by Hosts.AddHosts in package authority.
	HostsBehind int    `json:"hostsBehind,omitempty"`
	Hosts       []Host `json:"hosts,omitempty"` // the first hosts counted in HostsBehind

	// These fields are set only by NamedRotation.RotationHolders in package authority.
	Unrenewed int          `json:"unrenewed,omitempty"` // valid certificates of the previous generation that have not been renewed
	First     []IssuedInfo `json:"first,omitempty"`     // the first hosts counted in HostsBehind
	Swarms    []string     `json:"swarms,omitempty"`    // Docker swarms that must leave the CA before it is rotated; may be truncated
}

// WaitsForHolders reports whether the next step is postponed until Until, because certificate
// holders would lose access.
func (r *Rotation) WaitsForHolders(now time.Time) bool { return r.Until != nil && !now.After(*r.Until) }

// WaitsForClients reports whether the rotation waits for an admin to give the new root to Clients.
func (r *Rotation) WaitsForClients() bool { return r.PreviousServed || r.NewRoot && len(r.Clients) > 0 }

// RotationStep requests one step in the rotation of the CA called Name.
type RotationStep struct {
	Name   string
	To     Phase // target phase; Idle stops trusting the previous generation
	Cancel bool  // with Idle, discard the staged generation instead
}

// String describes the step for the audit log.
func (s RotationStep) String() string {
	if s.Cancel {
		return s.Name + " cancelled"
	}
	return s.Name + " " + string(cmp.Or(s.To, "over"))
}

// ExposedKeys lists the keys that a removed member had access to and that the cluster still uses.
type ExposedKeys struct {
	Member string
	At     time.Time
	What   []string
	// Public is true if the member had the key of the issuer that the public port serves for the
	// previous root.
	Public bool
	// Credentials are the IDs of credentials whose secret the member could read.
	Credentials []string
	// JoinSecret is true if the member had a join secret that is still valid.
	JoinSecret bool
}

// Rotating returns the names of the CAs that have a staged or previous generation. The
// cluster's built-in issuers are omitted.
func Rotating(all []Info) (names []string) {
	for _, i := range all {
		if name, _, other := strings.Cut(i.Name, "."); other && i.Mode != ModeRole {
			names = append(names, name)
		}
	}
	return names
}

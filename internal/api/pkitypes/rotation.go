package pkitypes

import (
	"cmp"
	"time"
)

// Phase says how far the cluster's authority is replaced.
type Phase string

// The phases, in their order. Each step is one transaction, and the leader takes it by itself once nobody is cut off by it.
const (
	Idle    Phase = ""        // one generation
	Staged  Phase = "staged"  // the next one exists and is accepted; it signs nothing yet
	Applied Phase = "applied" // it signs; what the former one has signed is still accepted
)

// Rotation describes how far the cluster's authority is replaced.
type Rotation struct {
	Generation int        `json:"generation"`
	Phase      Phase      `json:"phase"` // empty: nothing is under way
	Since      *time.Time `json:"since,omitempty"`
	By         string     `json:"by,omitempty"`
	NewRoot    bool       `json:"newRoot,omitempty"`
	Holders    int        `json:"holders,omitempty"`
	Until      *time.Time `json:"until,omitempty"`
	Waiting    []string   `json:"waiting,omitempty"` // members that have not adopted the phase yet
	Silent     []string   `json:"silent,omitempty"`  // members that do not answer: they catch up when they are back

	Imported  bool     `json:"imported,omitempty"`  // the key that is replaced: it may have more holders than are on record
	Addresses []string `json:"addresses,omitempty"` // in certificates of the new key, and not in those of the former one
	Below     []string `json:"below,omitempty"`     // of the services root: the authorities that a former one has certified

	// Of the cluster's own CA: the ACME, EST and cfssl clients, which have its root in a file, and whether
	// the public port serves them a certificate below the previous root until the rotation is finished.
	Clients        []string `json:"clients,omitempty"`
	PreviousServed bool     `json:"previousServed,omitempty"`

	// AddHosts sets these.
	HostsBehind int    `json:"hostsBehind,omitempty"`
	Hosts       []Host `json:"hosts,omitempty"` // the first of them

	// Only RotationHolders sets these.
	Unrenewed int          `json:"unrenewed,omitempty"` // valid certificates of the former one that were not renewed by the present one
	First     []IssuedInfo `json:"first,omitempty"`     // the first of them
	Swarms    []string     `json:"swarms,omitempty"`    // the first of the Docker swarms that have to leave before it is replaced
}

// ReplaceStep is one step for an authority of that name.
type ReplaceStep struct {
	Name   string
	To     Phase // Staged, Applied, or Idle: what was replaced is refused
	Cancel bool  // with Idle: forget the next one, which signs nothing yet
}

// String describes the step for the audit record.
func (s ReplaceStep) String() string {
	if s.Cancel {
		return s.Name + " cancelled"
	}
	return s.Name + " " + string(cmp.Or(s.To, "over"))
}

// Exposure says what a removed member knew, and the cluster still relies on.
type Exposure struct {
	Member string
	At     time.Time
	What   []string
	// Public is true if the member had the key of the issuer that the public port serves for the previous root.
	Public bool
	// Credentials are the IDs of credentials whose secret the member could read.
	Credentials []string
}

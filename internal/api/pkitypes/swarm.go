package pkitypes

import (
	"crypto/x509"
)

// SwarmWay says where a swarm goes.
type SwarmWay string

// The ways.
const (
	SwarmIn    SwarmWay = "in"    // the authority may become its CA
	SwarmAway  SwarmWay = "away"  // it may get a CA of its own
	SwarmStays SwarmWay = "stays" // it has the CA that it shall have: nothing is allowed any more
	SwarmGone  SwarmWay = "gone"  // the same, and what it has from the authority is revoked
)

// SwarmStep is what an admin allows to a swarm.
type SwarmStep struct {
	Authority string
	Swarm     string // its id
	Way       SwarmWay
	Roots     []*x509.Certificate // SwarmIn: the swarm's present CA
	Shared    bool                // SwarmAway: also if other swarms have the authority as their CA
}

package pkitypes

import (
	"crypto/x509"
)

// SwarmMove is a step in the migration of a Docker swarm between CAs.
type SwarmMove string

// The steps of a swarm migration.
const (
	SwarmIn    SwarmMove = "in"    // allow the swarm to migrate to the CA
	SwarmAway  SwarmMove = "away"  // allow the swarm to migrate to its own CA
	SwarmStays SwarmMove = "stays" // withdraw the permission to migrate
	SwarmGone  SwarmMove = "gone"  // withdraw the permission and revoke the swarm's certificates
)

// SwarmStep is an admin's request to start or end the migration of a swarm.
type SwarmStep struct {
	Authority string
	Swarm     string // swarm ID
	Way       SwarmMove
	Roots     []*x509.Certificate // for SwarmIn, the swarm's current CA certificates
	Shared    bool                // for SwarmAway, proceed even if other swarms use the CA
}

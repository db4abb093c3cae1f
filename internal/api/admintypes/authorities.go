package admintypes

import (
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
)

// CreateBody is the request for a new authority.
type CreateBody struct {
	Name    string         `json:"name"`
	Mode    pkitypes.Mode  `json:"mode"`
	Subject string         `json:"subject,omitempty"` // /C=DE/O=Example/CN=name
	Key     string         `json:"key,omitempty"`
	Life    certs.Duration `json:"life,omitempty"`
	Policy  *certs.Policy  `json:"policy,omitempty"`
	CRLURLs []string       `json:"crlURLs,omitempty"`
	CRLLife certs.Duration `json:"crlLife,omitempty"`

	IssuerURLs []string `json:"issuerURLs,omitempty"`
	OCSPURLs   []string `json:"ocspURLs,omitempty"`

	Names certs.Constraints `json:"names,omitzero"`
}

// AcceptBody contains the certificate that an external CA has issued for an authority.
type AcceptBody struct {
	Chain string `json:"chain"` // PEM
}

// PolicyBody is a policy that replaces an authority's, or that is only tried.
type PolicyBody struct {
	Policy   certs.Policy `json:"policy"`
	Revision int64        `json:"revision,omitempty"` // of the Info that the policy was made from; 0: any
	From     string       `json:"from,omitempty"`     // for a trial: the serial number where the page starts
}

// EndBody ends an authority, or undoes that.
type EndBody struct {
	Undo bool `json:"undo,omitempty"`
}

// ESTAnswer says how an authority serves EST.
type ESTAnswer struct {
	pkitypes.ESTSettings
	Addresses []string `json:"addresses,omitempty"` // one for each member
}

// The bodies of the steps of an import.
type (
	ImportBegin struct {
		Authority pkitypes.Portable `json:"authority"`
		Records   int64             `json:"records"`
	}
	ImportRecords struct {
		From    int64                     `json:"from"`
		Records []pkitypes.PortableRecord `json:"records"`
	}
)

// RotationBody is a step of replacing the cluster's own authority.
type RotationBody struct {
	Step     string `json:"step"` // stage, apply, finish or cancel
	KeepRoot bool   `json:"keepRoot,omitempty"`
}

// SwarmBody is a step of a Docker swarm that moves to an authority, or away.
type SwarmBody struct {
	Way    pkitypes.SwarmWay `json:"way"`
	Roots  string            `json:"roots,omitempty"`  // PEM: the swarm's present CA, for the way in
	Shared bool              `json:"shared,omitempty"` // away, although other swarms have the authority as their CA
}

// SwarmAnswer is the answer to a step.
type SwarmAnswer struct {
	More bool `json:"more,omitempty"` // the same step is to be sent again
}

// SwarmRoot is the certificate that a swarm gets as its root.
type SwarmRoot struct {
	Root string `json:"root"` // PEM
}

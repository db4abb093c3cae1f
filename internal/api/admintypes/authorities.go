package admintypes

import (
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
)

// CreateBody is the request to create a CA.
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

	// Existing creates nothing, and returns the CA if it is usable and has these settings.
	Existing bool `json:"existing,omitempty"`
}

// AcceptBody contains the certificate that an external CA has issued for a named CA.
type AcceptBody struct {
	Chain string `json:"chain"` // PEM
}

// PolicyBody is the request to replace a CA's policy, or to test a policy in a dry run.
type PolicyBody struct {
	Policy   certs.Policy `json:"policy"`
	Revision int64        `json:"revision,omitempty"` // revision of the Info that the policy is based on; 0 skips the check
	From     string       `json:"from,omitempty"`     // for a dry run, the serial number at which the page starts
	Declared bool         `json:"declared,omitempty"` // refuse to restore a value that was replaced by hand
}

// ACMEBody is the request to replace the ACME settings of a CA.
type ACMEBody struct {
	pkitypes.ACMESettings
	Declared bool `json:"declared,omitempty"` // as in PolicyBody
	// Previous is the digest of the settings that the caller has read and edited. It is a query
	// parameter, because earlier releases reject unknown fields.
	Previous string `json:"-" query:"previous"`
}

// ESTBody is the request to replace the EST settings of a CA.
type ESTBody struct {
	pkitypes.ESTSettings
	Declared bool   `json:"declared,omitempty"` // as in PolicyBody
	Previous string `json:"-" query:"previous"` // as in ACMEBody
}

// EndBody is the request to stop a CA from issuing certificates, or to undo that.
type EndBody struct {
	Undo bool `json:"undo,omitempty"`
}

// ESTAnswer describes the EST settings and endpoints of a CA.
type ESTAnswer struct {
	pkitypes.ESTSettings
	Addresses []string `json:"addresses,omitempty"` // one per member
}

// Request bodies for the steps of a CA import.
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

// RotationBody is the request for one step of a CA rotation.
type RotationBody struct {
	Step     string `json:"step"` // stage, apply, finish or cancel
	KeepRoot bool   `json:"keepRoot,omitempty"`
	// RootKey is the root key in PEM, for KeepRoot on a member that lacks it. It is not stored.
	RootKey string `json:"rootKey,omitempty"`
}

// SwarmBody is the request for one step of migrating a Docker swarm to or from a CA.
type SwarmBody struct {
	Way    pkitypes.SwarmMove `json:"way"`
	Roots  string             `json:"roots,omitempty"`  // the swarm's current CA in PEM, when migrating to this CA
	Shared bool               `json:"shared,omitempty"` // migrate away even if other swarms use this CA
}

// SwarmAnswer is the response to a SwarmBody.
type SwarmAnswer struct {
	More bool `json:"more,omitempty"` // the client must repeat the step
}

// SwarmRoot contains the certificate that a swarm uses as its root.
type SwarmRoot struct {
	Root string `json:"root"` // PEM
}

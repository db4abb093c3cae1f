package pkitypes

import (
	"time"

	"holdfast.dev/holdfast/internal/security/certs"
)

// Info describes an authority.
type Info struct {
	Name      string         `json:"name"`
	Mode      Mode           `json:"mode"`
	Waiting   bool           `json:"waiting,omitempty"` // it has no certificate yet
	Subject   string         `json:"subject,omitempty"`
	Issuer    string         `json:"issuer,omitempty"`
	Serial    string         `json:"serial,omitempty"`
	NotBefore *time.Time     `json:"notBefore,omitempty"`
	NotAfter  *time.Time     `json:"notAfter,omitempty"`
	Created   time.Time      `json:"created"`
	Ended     *time.Time     `json:"ended,omitempty"`    // since then it signs only revocation lists
	Issues    bool           `json:"issues"`             // certificates on request
	Revision  int64          `json:"revision,omitempty"` // changes with each change of the authority; 0: one of the cluster's own
	Policy    certs.Policy   `json:"policy"`
	CRLURLs   []string       `json:"crlURLs,omitempty"`
	CRLLife   certs.Duration `json:"crlLife"`
	CRL       *CRLInfo       `json:"crl,omitempty"`
	Chain     string         `json:"chain,omitempty"`  // PEM, its own certificate first
	CA        string         `json:"ca,omitempty"`     // PEM: what relying parties trust
	Public    string         `json:"public,omitempty"` // PEM, of the cluster's root: what clients of the public port trust
	Above     string         `json:"above,omitempty"`  // the authority of this cluster that certified it, if that has a revocation list
	CSR       string         `json:"csr,omitempty"`    // PEM, of an external authority
	Former    string         `json:"former,omitempty"` // the one that it has replaced, while certificates of that are accepted
	Renew     *Origin        `json:"renew,omitempty"`  // where holders renew its certificates

	Generation int `json:"generation,omitempty"` // how many it has replaced: NAME.0 and so on, whose certificates can still be renewed

	IssuerURLs []string `json:"issuerURLs,omitempty"`
	OCSPURLs   []string `json:"ocspURLs,omitempty"`
	DeltaURLs  []string `json:"deltaURLs,omitempty"` // in its full list
	Delta      *CRLInfo `json:"delta,omitempty"`

	Importing *Import `json:"importing,omitempty"` // an import that adds to it, and is not finished

	Names certs.Constraints `json:"names,omitzero"` // the name constraints in its certificate; while it waits for one, those that it has requested
}

// ESTSettings say how an authority serves EST. The zero value: not at all.
type ESTSettings struct {
	On      bool   `json:"on"`
	Profile string `json:"profile,omitempty"` // of first certificates, since requests do not say what they are for
}

// Mode says who certifies a named authority.
type Mode string

// The modes.
const (
	ModeRoot       Mode = "root"        // a root of the cluster, above the internal authorities or above the role issuers
	ModeRole       Mode = "role"        // one of the cluster's own role issuers: member, admin, client, agent …
	ModeInternal   Mode = "internal"    // an issuing CA under the cluster's services root
	ModeSelfSigned Mode = "self-signed" // a root of its own
	ModeExternal   Mode = "external"    // an issuing CA that a CA outside the cluster certified
)

// Trial is a page of what a policy would refuse among the certificates of an authority that are valid now.
type Trial struct {
	Checked int       `json:"checked"`
	Refused []Refusal `json:"refused"`
	Next    string    `json:"next,omitempty"` // start of the next page; empty on the last one
}

// Refusal is a certificate that would not be issued again as it is.
type Refusal struct {
	Serial   string    `json:"serial"`
	Subject  string    `json:"subject"`
	Names    []string  `json:"names,omitempty"`
	Profile  string    `json:"profile"`
	NotAfter time.Time `json:"notAfter"`
	Why      string    `json:"why"`
}

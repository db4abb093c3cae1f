package pkitypes

import (
	"time"

	"holdfast.dev/holdfast/internal/security/certs"
)

// Info describes a CA.
type Info struct {
	Name      string         `json:"name"`
	Mode      Mode           `json:"mode"`
	Waiting   bool           `json:"waiting,omitempty"` // the CA has no certificate yet
	Subject   string         `json:"subject,omitempty"`
	Issuer    string         `json:"issuer,omitempty"`
	Serial    string         `json:"serial,omitempty"`
	NotBefore *time.Time     `json:"notBefore,omitempty"`
	NotAfter  *time.Time     `json:"notAfter,omitempty"`
	Created   time.Time      `json:"created"`
	Ended     *time.Time     `json:"ended,omitempty"`    // when the CA was disabled; a disabled CA signs only CRLs
	Issues    bool           `json:"issues"`             // the CA issues certificates on request
	Revision  int64          `json:"revision,omitempty"` // changes whenever the CA is modified; 0 for a built-in CA
	Policy    certs.Policy   `json:"policy"`
	CRLURLs   []string       `json:"crlURLs,omitempty"`
	CRLLife   certs.Duration `json:"crlLife"`
	CRL       *CRLInfo       `json:"crl,omitempty"`
	Chain     string         `json:"chain,omitempty"`  // PEM, CA certificate first
	CA        string         `json:"ca,omitempty"`     // PEM trust anchors for relying parties
	Public    string         `json:"public,omitempty"` // cluster root only: PEM trust anchors for clients of the public port
	Above     string         `json:"above,omitempty"`  // name of the parent CA in this cluster, if it has a CRL
	CSR       string         `json:"csr,omitempty"`    // PEM; external CA only
	Former    string         `json:"former,omitempty"` // name of the previous generation, while its certificates are accepted
	Renew     *Origin        `json:"renew,omitempty"`  // where holders renew the certificates of this CA

	CopiesExpire *time.Time `json:"copiesExpire,omitempty"` // expiry of an earlier ca.pem that may still be in use

	Generation int `json:"generation,omitempty"` // number of previous generations (NAME.0 and so on), whose certificates remain renewable

	IssuerURLs []string `json:"issuerURLs,omitempty"`
	OCSPURLs   []string `json:"ocspURLs,omitempty"`
	DeltaURLs  []string `json:"deltaURLs,omitempty"` // delta CRL URLs listed in the full CRL
	Delta      *CRLInfo `json:"delta,omitempty"`

	Importing *Import `json:"importing,omitempty"` // an unfinished import into this CA

	Names certs.Constraints `json:"names,omitzero"` // name constraints of the CA certificate, or of the CSR if there is no certificate yet
}

// ESTSettings configures EST for a CA. The zero value disables EST.
type ESTSettings struct {
	On      bool   `json:"on"`
	Profile string `json:"profile,omitempty"` // profile for initial enrollment, since EST requests cannot select one
}

// Mode specifies who signs the certificate of a CA.
type Mode string

// The modes of a CA.
const (
	ModeRoot       Mode = "root"        // the cluster root or the services root
	ModeRole       Mode = "role"        // a built-in issuer: member, admin, client, agent or kms
	ModeInternal   Mode = "internal"    // an issuing CA under the cluster's services root
	ModeSelfSigned Mode = "self-signed" // a standalone root CA
	ModeExternal   Mode = "external"    // an issuing CA signed by a CA outside the cluster
)

// PolicyTrial is a page of the results of checking a CA's currently valid certificates against a
// proposed policy.
type PolicyTrial struct {
	Checked int       `json:"checked"`
	Refused []Refusal `json:"refused"`
	Next    string    `json:"next,omitempty"` // start of the next page; empty on the last page
}

// Refusal describes a certificate that the proposed policy would not allow.
type Refusal struct {
	Serial   string    `json:"serial"`
	Subject  string    `json:"subject"`
	Names    []string  `json:"names,omitempty"`
	Profile  string    `json:"profile"`
	NotAfter time.Time `json:"notAfter"`
	Why      string    `json:"why"`
}

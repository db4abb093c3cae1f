package pkitypes

import (
	"time"

	"holdfast.dev/holdfast/internal/security/certs"
)

// Portable is an authority outside a cluster, without its records. It is a secret.
type Portable struct {
	Chain      string         `json:"chain"`            // PEM, its own certificate first
	Key        string         `json:"key"`              // PKCS #8, PEM
	Anchor     []byte         `json:"anchor,omitempty"` // DER: see ca.NewAnchor
	Policy     certs.Policy   `json:"policy"`
	CRLURLs    []string       `json:"crlURLs,omitempty"`
	IssuerURLs []string       `json:"issuerURLs,omitempty"`
	OCSPURLs   []string       `json:"ocspURLs,omitempty"`
	CRLLife    certs.Duration `json:"crlLife,omitempty"`
	Ended      *time.Time     `json:"ended,omitempty"`
	ListNumber int64          `json:"listNumber"`        // its next revocation list has a higher number
	ListDate   time.Time      `json:"listDate,omitzero"` // and a later date
}

// Import says how far an import has come.
type Import struct {
	ID       string    `json:"id"`
	Since    time.Time `json:"since"`
	By       string    `json:"by"`
	Records  int64     `json:"records"`      // announced
	Done     int64     `json:"done"`         // received
	Issued   int64     `json:"certificates"` // that the cluster did not know
	Revoked  int64     `json:"revocations"`  // likewise
	Existed  bool      `json:"existed"`      // the authority was there, and has kept its settings
	Finished bool      `json:"finished"`
}

// Limits of an import.
const (
	MaxImport     = 10_000_000 // records
	MaxBatch      = 500        // records in one call of Add
	MaxListNumber = 1 << 62
)

// PortableRecord is what an authority knows of one serial number: that it was issued, that it is revoked, or both.
type PortableRecord struct {
	Serial string `json:"serial"` // hex

	DER        []byte    `json:"der,omitempty"`
	DN         string    `json:"dn,omitempty"`         // without DER
	CommonName string    `json:"commonName,omitempty"` // without DER
	NotAfter   time.Time `json:"notAfter,omitzero"`    // without DER; zero: only the revocation is known
	Profile    string    `json:"profile,omitempty"`    // empty: the one that has its usages
	By         string    `json:"by,omitempty"`
	Line       string    `json:"line,omitempty"`
	Grant      string    `json:"grant,omitempty"`
	Renewable  bool      `json:"renewable,omitempty"`

	RevokedAt time.Time `json:"revokedAt,omitzero"`
	Reason    int       `json:"reason,omitempty"`
	RevokedBy string    `json:"revokedBy,omitempty"`
}

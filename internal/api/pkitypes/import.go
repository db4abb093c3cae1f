package pkitypes

import (
	"time"

	"holdfast.dev/holdfast/internal/security/certs"
)

// Portable is the import and export format of a CA, without its records. It contains the private
// key.
type Portable struct {
	Chain      string         `json:"chain"`            // PEM, CA certificate first
	Key        string         `json:"key"`              // PKCS #8, PEM
	Anchor     []byte         `json:"anchor,omitempty"` // DER; see certs.NewAnchor
	Policy     certs.Policy   `json:"policy"`
	CRLURLs    []string       `json:"crlURLs,omitempty"`
	IssuerURLs []string       `json:"issuerURLs,omitempty"`
	OCSPURLs   []string       `json:"ocspURLs,omitempty"`
	CRLLife    certs.Duration `json:"crlLife,omitempty"`
	Ended      *time.Time     `json:"ended,omitempty"`
	ListNumber int64          `json:"listNumber"`        // the next CRL must have a higher number
	ListDate   time.Time      `json:"listDate,omitzero"` // the next CRL must have a later date
}

// Import describes the progress of an import.
type Import struct {
	ID       string    `json:"id"`
	Since    time.Time `json:"since"`
	By       string    `json:"by"`
	Records  int64     `json:"records"`      // number of records announced
	Done     int64     `json:"done"`         // number of records received
	Issued   int64     `json:"certificates"` // number of certificates that were new to the cluster
	Revoked  int64     `json:"revocations"`  // number of revocations that were new to the cluster
	Existed  bool      `json:"existed"`      // the CA already existed and kept its settings
	Finished bool      `json:"finished"`
}

// Limits of an import.
const (
	MaxImport    = 10_000_000 // records per import
	MaxBatch     = 500        // records per batch
	MaxCRLNumber = 1 << 62
)

// PortableRecord records that a CA has issued a serial number, revoked it, or both. A record with
// CompromisedKey has no other field.
type PortableRecord struct {
	Serial         string `json:"serial,omitempty"`         // hexadecimal
	CompromisedKey string `json:"compromisedKey,omitempty"` // hexadecimal SHA-256 digest of the SubjectPublicKeyInfo

	DER        []byte    `json:"der,omitempty"`
	DN         string    `json:"dn,omitempty"`         // used only if DER is empty
	CommonName string    `json:"commonName,omitempty"` // used only if DER is empty
	NotAfter   time.Time `json:"notAfter,omitzero"`    // used only if DER is empty; zero if only the revocation is known
	Profile    string    `json:"profile,omitempty"`    // if empty, inferred from the certificate's key usages
	By         string    `json:"by,omitempty"`
	Line       string    `json:"line,omitempty"`
	Grant      string    `json:"grant,omitempty"`
	Renewable  bool      `json:"renewable,omitempty"`

	RevokedAt time.Time `json:"revokedAt,omitzero"`
	Reason    int       `json:"reason,omitempty"`
	RevokedBy string    `json:"revokedBy,omitempty"`
}

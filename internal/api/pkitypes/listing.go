package pkitypes

import "time"

// Window selects certificates by their expiry time and status.
type Window string

// The windows of a listing. Only WindowRevoked and WindowAll contain revoked certificates. The first
// three windows begin with the earliest expiry time, and the others with the latest.
const (
	WindowWeek    Window = "week"  // valid, and expires within 7 days
	WindowMonth   Window = "month" // valid, and expires within 30 days
	WindowValid   Window = "valid"
	WindowExpired Window = "expired"
	WindowRevoked Window = "revoked"
	WindowAll     Window = "all"
)

// Windows returns all windows.
func Windows() []Window {
	return []Window{WindowWeek, WindowMonth, WindowValid, WindowExpired, WindowRevoked, WindowAll}
}

// Renewal tells whether a certificate has a successor.
type Renewal string

// The renewal states of a certificate that is not revoked. A revoked successor does not count.
const (
	Unrenewed Renewal = "unrenewed"
	Renewed   Renewal = "renewed"   // its renewal chain contains a later certificate
	Replaced  Renewal = "replaced"  // a certificate with the same names and profile outlives it
	Automatic Renewal = "automatic" // a member holds it, and renews it in time
)

// MaxListed is the maximum number of certificates in a CertificatePage.
const MaxListed = 500

// CertificateQuery selects a page of certificates in the order of their expiry times.
type CertificateQuery struct {
	Window    Window `query:"window"`
	Authority string `query:"authority"`      // includes the previous generations; empty selects all CAs
	Search    string `query:"search"`         // part of a subject, an alternative name or a serial number
	Unrenewed bool   `query:"unrenewed,flag"` // select only certificates in the state Unrenewed
	From      string `query:"from"`           // CertificatePage.Next of the previous page
	Limit     int    `query:"limit" default:"100" invalid:"the \"limit\" parameter must be a number"`
}

// CertificateName identifies an issued certificate. Authority may name any generation of its CA.
type CertificateName struct {
	Authority string `json:"authority"`
	Serial    string `json:"serial"`
}

// ListedCertificate describes a certificate in a listing that covers all CAs.
type ListedCertificate struct {
	IssuedInfo
	CommonName string  `json:"commonName,omitempty"`
	Via        string  `json:"obtained"`          // as in Credential, or import
	Renewal    Renewal `json:"renewal,omitempty"` // empty if revoked, or if the index was not used
	Retired    bool    `json:"retired,omitempty"` // a finished rotation has retired its issuer
}

// CertificatePage is a page of certificates. The page of a search can be empty even if Next is set.
type CertificatePage struct {
	Certificates []ListedCertificate `json:"certificates"`
	Next         string              `json:"next,omitempty"`
	// Counts covers the selected CA, regardless of the other fields of the query.
	Counts map[Window]WindowCount `json:"counts,omitempty"`
	// Indexing is set instead of all other fields while the member builds its index.
	Indexing *Indexing `json:"indexing,omitempty"`
}

// WindowCount is the number of certificates in a window.
type WindowCount struct {
	All       int `json:"all"`
	Unrenewed int `json:"unrenewed"`
}

// Indexing is the progress of a member's certificate index. Each request advances it by one step.
type Indexing struct {
	Done  int64 `json:"done"`
	Total int64 `json:"total"`
}

// CertificateDetails describes one certificate and its renewals.
type CertificateDetails struct {
	ListedCertificate
	Renewable bool      `json:"renewable,omitempty"` // its holder can still renew it with its key
	LastUsed  time.Time `json:"lastUsed,omitzero"`

	// Line is the part of the renewal chain around the certificate, oldest first. Earlier and Later
	// count the omitted certificates.
	Line       []ListedCertificate `json:"line,omitempty"`
	Earlier    int                 `json:"earlier,omitempty"`
	Later      int                 `json:"later,omitempty"`
	ReplacedBy *ListedCertificate  `json:"replacedBy,omitempty"`
	// Indexing is set instead of Renewal, Line and ReplacedBy while the member builds its index.
	Indexing *Indexing `json:"indexing,omitempty"`
}

// RevocationPreview is the result of a dry run of a revocation.
type RevocationPreview struct {
	// Certificates begins with the selected certificate, followed by the other certificates of its
	// renewal chain that would be revoked.
	Certificates []ListedCertificate `json:"certificates"`
	Own          bool                `json:"own,omitempty"`       // they include the caller's certificate
	Permitted    bool                `json:"permitted"`           // the caller may revoke them
	LastAdmin    bool                `json:"lastAdmin,omitempty"` // no valid admin certificate would remain
	Quorum       bool                `json:"quorum,omitempty"`    // the revocation would break quorum
	Hint         string              `json:"hint,omitempty"`      // explains LastAdmin or Quorum, which require force
	TakenOver    bool                `json:"takenOver,omitempty"` // another cluster has replaced this cluster in a failover
}

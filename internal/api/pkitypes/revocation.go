package pkitypes

import (
	"time"
)

// DeltaSuffix is appended to the name of a CA's full CRL to form the name of its delta CRL.
const DeltaSuffix = ".delta"

// DeltaSettings specifies whether a CA publishes delta CRLs, and which URLs its full CRLs list for
// them.
type DeltaSettings struct {
	On      bool     `json:"on"`
	PKIURLs []string `json:"pkiURLs,omitempty"` // http://HOST:PORT of the members' PKI ports; default: the stored URLs, or else the CA's CRL URLs
	// Default discards the stored URLs and derives new URLs from the CA's CRL URLs.
	Default bool `json:"default,omitempty"`
	// KeepOn fails the request if delta CRLs are disabled, so that a change of the URLs cannot enable
	// them. It is a query parameter, because earlier releases reject unknown fields.
	KeepOn bool `json:"-" query:"keepOn"`
}

// CRLInfo describes a certificate revocation list (CRL).
type CRLInfo struct {
	Number     int64     `json:"number"`
	ThisUpdate time.Time `json:"thisUpdate"`
	NextUpdate time.Time `json:"nextUpdate"`
	Revoked    int64     `json:"revoked"`
	Base       int64     `json:"base,omitempty"` // delta CRL only: number of the oldest full CRL that it applies to
}

// RevokedPage is a page of revoked certificates. Next is the start of the next page, and is empty
// on the last page.
type RevokedPage struct {
	Revoked []Revoked `json:"revoked"`
	Next    string    `json:"next,omitempty"`
}

// Revoked describes a certificate that a revocation request selected and that is now revoked.
type Revoked struct {
	Serial  string    `json:"serial"`
	Subject string    `json:"subject"`
	At      time.Time `json:"at"`
	Reason  string    `json:"reason"`
	Already bool      `json:"already,omitempty"` // the certificate was already revoked
	// Expired is true for a certificate that had expired but was still renewable. An expired
	// certificate is not added to a CRL.
	Expired bool `json:"expired,omitempty"`
	// Unlinked is true if the requested certificate is unrecorded, so that its predecessors and
	// renewals may remain valid.
	Unlinked bool `json:"unlinked,omitempty"`
	// Presumed is true for an unrecorded certificate that has the name of the requested certificate,
	// and may therefore be its renewal.
	Presumed bool `json:"presumed,omitempty"`
	// KeyUnknown is true if a compromised key could not be blocked, because its record lacks the
	// certificate.
	KeyUnknown bool `json:"keyUnknown,omitempty"`
	// KeyBlocked is true if the key is blocked although the certificate keeps an earlier reason.
	KeyBlocked bool `json:"keyBlocked,omitempty"`
}

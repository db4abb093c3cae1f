package pkitypes

import (
	"time"
)

// DeltaSuffix makes the name of an authority's delta list out of that of its full list.
const DeltaSuffix = ".delta"

// DeltaSettings say whether an authority makes delta lists, and where its full lists say that they are.
type DeltaSettings struct {
	On      bool     `json:"on"`
	PKIURLs []string `json:"pkiURLs,omitempty"` // http://HOST:PORT at which members serve signed objects; empty: as before, at first as in the authority's CRL URLs
	// Default discards the stored addresses in favour of those in the authority's CRL URLs.
	Default bool `json:"default,omitempty"`
}

// CRLInfo describes a revocation list.
type CRLInfo struct {
	Number     int64     `json:"number"`
	ThisUpdate time.Time `json:"thisUpdate"`
	NextUpdate time.Time `json:"nextUpdate"`
	Revoked    int64     `json:"revoked"`
	Base       int64     `json:"base,omitempty"` // of a delta list: the number of the oldest full list that it completes
}

// RevokedPage says which certificates were revoked. Next is where to go on; it is empty if there are no more.
type RevokedPage struct {
	Revoked []Revoked `json:"revoked"`
	Next    string    `json:"next,omitempty"`
}

// Revoked is one certificate of a RevokeRequest, which is revoked now.
type Revoked struct {
	Serial  string    `json:"serial"`
	Subject string    `json:"subject"`
	At      time.Time `json:"at"`
	Reason  string    `json:"reason"`
	Already bool      `json:"already,omitempty"` // it was already revoked before
	// Expired is true for a certificate that had expired, and could still be renewed. It is on no CRL.
	Expired bool `json:"expired,omitempty"`
}

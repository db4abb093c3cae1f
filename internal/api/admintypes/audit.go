package admintypes

import (
	"regexp"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/audit"
)

// AuditQuery selects events from a member's audit log. The zero value selects all events.
type AuditQuery struct {
	From   uint64    `query:"from"`   // sequence number of the first event
	Since  time.Time `query:"since"`  // events at or after this time
	Last   uint64    `query:"last"`   // return only this many of the latest events; 0 means all
	Follow bool      `query:"follow"` // keep streaming new events
	Signed bool      `query:"signed"` // send signed lines that can be verified offline
	Verify bool      `query:"verify"` // verify the entire log and send only the report
}

// AuditReport summarizes a member's audit log, or the part of it that was read.
type AuditReport struct {
	Member string `json:"member"`
	Name   string `json:"name"`
	Key    string `json:"key"` // hexadecimal key that verifies signed lines
	Newest uint64 `json:"newest"`
	// Prefixes lists the prefixes of the keys whose reads and writes the member records. Only the route
	// audit/key sets it, and earlier releases omit it.
	Prefixes []string `json:"prefixes,omitzero"`

	Files  int       `json:"files,omitempty"`
	Events uint64    `json:"events,omitempty"`
	First  uint64    `json:"first,omitempty"`
	Last   uint64    `json:"last,omitempty"`
	Begin  time.Time `json:"begin,omitzero"`
	End    time.Time `json:"end,omitzero"`
}

// CheckQuery returns an error if the parameters contradict each other.
func (q AuditQuery) CheckQuery() error {
	if q.Verify && (q.From != 0 || q.Last != 0 || q.Follow || !q.Since.IsZero()) {
		return pkitypes.ErrBadRequest.WithHint("verify applies to the entire audit log and cannot be combined with from, since, last or follow")
	}
	return nil
}

// AuditEnd is the last line of an audit log response.
type AuditEnd struct {
	Report *AuditReport `json:"report"`
}

// AuditSearch is an audit.Query that a client has sent.
type AuditSearch audit.Query

// MaxAuditSearch is the largest audit.Query.Limit, and the default.
const MaxAuditSearch = 100

// CheckQuery returns an error if a parameter is out of range.
func (q AuditSearch) CheckQuery() error {
	switch {
	case !audit.ValidOutcome(q.Outcome):
		return pkitypes.ErrBadRequest.WithHint("the outcome must be asked, done or refused")
	case q.Limit < 1 || q.Limit > MaxAuditSearch:
		return pkitypes.ErrBadRequest.WithHint("the limit must be between 1 and %d", MaxAuditSearch)
	case len(q.Actor)+len(q.Action)+len(q.Text) > maxAuditFilter:
		return pkitypes.ErrBadRequest.WithHint("the actor, action and text must not exceed %d bytes together", maxAuditFilter)
	}
	return nil
}

// maxAuditFilter bounds the cost of matching one event.
const maxAuditFilter = 1024

// issuerDigest matches the digest of the issuer's key that precedes a certificate's serial number.
var issuerDigest = regexp.MustCompile(`\b([0-9a-f]{8})[0-9a-f]{56}/`)

// ShortenIssuers abbreviates the issuers of the certificates in the subject of an audit event. The
// first digits of the issuer and the serial number are enough to identify a certificate.
func ShortenIssuers(subject string) string { return issuerDigest.ReplaceAllString(subject, "$1…/") }

// AuditExport describes the export progress of one target.
type AuditExport struct {
	Target   string     `json:"target"`
	Sent     uint64     `json:"sent"`               // sequence number of the last delivered event
	Pending  uint64     `json:"pending"`            // events not yet delivered
	Since    *time.Time `json:"since,omitempty"`    // when the oldest pending event started waiting
	Error    string     `json:"error,omitempty"`    // error of the last attempt
	Failures uint64     `json:"failures"`           // failed attempts since the member started
	Missed   uint64     `json:"missed,omitempty"`   // events deleted from the audit log before they could be sent
	MissedAt *time.Time `json:"missedAt,omitempty"` // when missed events were last detected
}

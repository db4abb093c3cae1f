package admintypes

import (
	"net/url"
	"strconv"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
)

// AuditQuery selects events from a member's audit log. The zero value selects all events.
type AuditQuery struct {
	From   uint64    // sequence number of the first event
	Since  time.Time // events at or after this time
	Last   uint64    // return only this many of the latest events; 0 means all
	Follow bool      // keep streaming new events
	Signed bool      // send signed lines that can be verified offline
	Verify bool      // verify the entire log and send only the report
}

// AuditReport summarizes a member's audit log, or the part of it that was read.
type AuditReport struct {
	Member string `json:"member"`
	Name   string `json:"name"`
	Key    string `json:"key"` // hexadecimal key that verifies signed lines
	Newest uint64 `json:"newest"`

	Files  int       `json:"files,omitempty"`
	Events uint64    `json:"events,omitempty"`
	First  uint64    `json:"first,omitempty"`
	Last   uint64    `json:"last,omitempty"`
	Begin  time.Time `json:"begin,omitzero"`
	End    time.Time `json:"end,omitzero"`
}

// Encode returns q as the query string of a URL.
func (q AuditQuery) Encode() string {
	v := url.Values{}
	set := func(name, value string, given bool) {
		if given {
			v.Set(name, value)
		}
	}
	set("from", strconv.FormatUint(q.From, 10), q.From != 0)
	set("since", q.Since.UTC().Format(time.RFC3339Nano), !q.Since.IsZero())
	set("last", strconv.FormatUint(q.Last, 10), q.Last != 0)
	set("follow", "true", q.Follow)
	set("signed", "true", q.Signed)
	set("verify", "true", q.Verify)
	return v.Encode()
}

// ParseAuditQuery parses a query produced by Encode.
func ParseAuditQuery(v url.Values) (q AuditQuery, err error) {
	for name := range v {
		text := v.Get(name)
		switch name {
		case "from":
			q.From, err = strconv.ParseUint(text, 10, 64)
		case "last":
			q.Last, err = strconv.ParseUint(text, 10, 64)
		case "since":
			q.Since, err = time.Parse(time.RFC3339Nano, text)
		case "follow":
			q.Follow, err = strconv.ParseBool(text)
		case "signed":
			q.Signed, err = strconv.ParseBool(text)
		case "verify":
			q.Verify, err = strconv.ParseBool(text)
		default:
			return q, pkitypes.ErrBadRequest.WithHint("unknown parameter %q", name)
		}
		if err != nil {
			return q, pkitypes.ErrBadRequest.WithHint("cannot parse %s=%q", name, text)
		}
	}
	if q.Verify && (q.From != 0 || q.Last != 0 || q.Follow || !q.Since.IsZero()) {
		return q, pkitypes.ErrBadRequest.WithHint("verify applies to the entire audit log and cannot be combined with from, since, last or follow")
	}
	return q, nil
}

// AuditEnd is the last line of an audit log response.
type AuditEnd struct {
	Report *AuditReport `json:"report"`
}

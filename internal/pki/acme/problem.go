package acme

import (
	"encoding/json"
	"errors"
	"net/http"

	"holdfast.dev/holdfast/internal/base/fault"
)

// problem is a problem document as defined in RFC 8555, section 6.7.
type problem struct {
	Type       string   `json:"type"`
	Detail     string   `json:"detail"`
	Status     int      `json:"status,omitempty"`
	Algorithms []string `json:"algorithms,omitempty"` // badSignatureAlgorithm only

	location string // URL of the conflicting resource
}

// Error implements error.
func (p *problem) Error() string { return p.Detail }

const problemPrefix = "urn:ietf:params:acme:error:"

func refusal(status int, kind, detail string) *problem {
	return &problem{Type: problemPrefix + kind, Detail: detail, Status: status}
}

func malformed(detail string) *problem { return refusal(http.StatusBadRequest, "malformed", detail) }

// problemOf converts any error to a problem. kind is the problem type to use for errors that
// retrying cannot fix.
func problemOf(err error, kind string) *problem {
	if p, ok := errors.AsType[*problem](err); ok {
		return p
	}
	f := fault.From(err)
	text := f.Reason
	if f.Hint != "" {
		text += ": " + f.Hint
	}
	switch f.Kind {
	case fault.Invalid, fault.OutOfRange:
		return refusal(f.Kind.HTTPStatus(), kind, text)
	case fault.Denied, fault.Conflict, fault.NotFound, fault.Unsupported:
		// In ACME, the problem type gives the cause, and statuses such as 404 and 409 refer to the
		// ACME resource itself.
		return refusal(http.StatusBadRequest, kind, text)
	case fault.Exhausted:
		return refusal(f.Kind.HTTPStatus(), "rateLimited", text)
	case fault.Unavailable:
		return refusal(f.Kind.HTTPStatus(), "serverInternal", text)
	case fault.Unauthenticated, fault.Internal, fault.Corrupt:
		// An ACME client authenticates with its account key, so Unauthenticated indicates a
		// server-side error.
	}
	return refusal(http.StatusInternalServerError, "serverInternal", "internal server error; see the member's log for details")
}

func (p *problem) write(w http.ResponseWriter) {
	h := w.Header()
	h.Set("Content-Type", "application/problem+json")
	if p.location != "" {
		h.Set("Location", p.location)
	}
	if p.Status == http.StatusTooManyRequests || p.Status == http.StatusServiceUnavailable {
		h.Set("Retry-After", "5")
	}
	data, err := json.Marshal(p)
	if err != nil { // cannot happen with these field types
		data = []byte("{}")
	}
	w.WriteHeader(p.Status)
	w.Write(append(data, '\n'))
}

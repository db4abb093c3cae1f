package acme

import (
	"encoding/json"
	"errors"
	"net/http"

	"holdfast.dev/holdfast/internal/base/fault"
)

// problem is an error document of RFC 8555 section 6.7.
type problem struct {
	Type       string   `json:"type"`
	Detail     string   `json:"detail"`
	Status     int      `json:"status,omitempty"`
	Algorithms []string `json:"algorithms,omitempty"` // with badSignatureAlgorithm

	location string // of the resource that is in the way
}

// Error implements error.
func (p *problem) Error() string { return p.Detail }

const problemPrefix = "urn:ietf:params:acme:error:"

func refusal(status int, kind, detail string) *problem {
	return &problem{Type: problemPrefix + kind, Detail: detail, Status: status}
}

func malformed(detail string) *problem { return refusal(http.StatusBadRequest, "malformed", detail) }

// problemOf turns any error into a problem. kind is that of a request which can never succeed as it is.
func problemOf(err error, kind string) *problem {
	var p *problem
	if errors.As(err, &p) {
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
		// An ACME client authenticates with its account key, so Unauthenticated is not its error.
	}
	return refusal(http.StatusInternalServerError, "serverInternal", "the member could not do that; its log says why")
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
	if err != nil { // plain fields always marshal
		data = []byte("{}")
	}
	w.WriteHeader(p.Status)
	w.Write(append(data, '\n'))
}

package consulapi

import (
	"errors"
	"fmt"
	"net/http"

	"holdfast.dev/holdfast/internal/base/diskspace"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/consul/agent"
	"holdfast.dev/holdfast/internal/consul/agenttoken"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/state"
)

// httpError is an error with an HTTP status code and a Consul-compatible message.
type httpError struct {
	status int
	text   string
}

// Error returns the message.
func (r *httpError) Error() string { return r.text }

// refuse returns an error that is sent to the client with the given status and message.
func refuse(status int, format string, args ...any) error {
	if len(args) == 0 {
		return &httpError{status, format}
	}
	return &httpError{status, fmt.Sprintf(format, args...)}
}

// fail writes an error response. Consul clients retry after status 500, so temporary faults are
// returned with status 500. Other faults are mapped to a status by kind.
func (c *call) fail(err error) {
	if r, ok := errors.AsType[*httpError](err); ok {
		writeText(c.w, r.status, r.text)
		return
	}
	if own, ok := errors.AsType[*agent.Error](err); ok {
		text := own.Text
		if own.Hint != "" && own.Kind != fault.Denied {
			text += ": " + own.Hint
		}
		status := statusOf(own.Kind)
		switch own.Kind {
		case fault.Denied: // script checks are disabled
			status = http.StatusInternalServerError
		case fault.Unsupported:
			status = http.StatusBadRequest
		}
		writeText(c.w, status, text)
		return
	}
	if c.r.Context().Err() != nil {
		return // the client has disconnected
	}
	f := fault.From(err)
	if f.Kind == fault.Internal || f.Kind == fault.Corrupt {
		c.api.o.Log.Error("Consul API request failed", "method", c.r.Method, "endpoint", c.endpoint, "error", err)
	}
	if c.denial != nil && c.api.o.Refused != nil {
		c.api.o.Refused(c.caller.Who, c.r.Method+" "+c.endpoint, c.denial)
	}
	text := textOf(f)
	if c.slot != agenttoken.None && isDenied(f) {
		text += " (the request has no token, so " + c.slot.Describe() + " was used)"
	}
	status := statusOf(f.Kind)
	if lacksSpace(f) {
		status = http.StatusInsufficientStorage
	}
	writeText(c.w, status, text)
}

// lacksSpace distinguishes missing space from overload, which has the same kind. Consul sends 429 only
// for overload, and some clients do not take that status for a failed write: Patroni demotes its
// primary. Status 500 would make clients retry. The reasons are the same in every release, so a client
// agent also recognizes the faults of an older server.
func lacksSpace(f *fault.Error) bool {
	return f.Is(state.ErrNoSpace) || f.Is(diskspace.ErrFull) || f.Is(access.ErrFull)
}

// statusOf returns the HTTP status for each kind of fault.
func statusOf(k fault.Kind) int {
	switch k {
	case fault.Unauthenticated: // Consul responds to an unknown token with 403.
		return http.StatusForbidden
	case fault.Unavailable: // Consul's clients retry only after status 500.
		return http.StatusInternalServerError
	default:
		return k.HTTPStatus()
	}
}

// textOf returns the response text for a fault. Consul clients match on "Permission denied", "ACL
// not found" and "No cluster leader".
func textOf(f *fault.Error) string {
	text := f.Reason
	switch f.Kind {
	case fault.Denied, fault.Unauthenticated:
		if f.Is(state.ErrTokenNotFound) {
			break
		}
		text = "Permission denied"
		if f.Reason != "permission denied" {
			text += ": " + f.Reason
		}
	case fault.Unavailable:
		if f.Is(core.ErrNoLeader) {
			text = "No cluster leader"
		}
	case fault.Internal, fault.Corrupt:
		return "internal error"
	}
	if f.Hint != "" {
		text += ": " + f.Hint
	}
	return text
}

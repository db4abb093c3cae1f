package consulapi

import (
	"errors"
	"fmt"
	"net/http"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/consul/agent"
	"holdfast.dev/holdfast/internal/store/core"
)

// refusal is an error with an HTTP status and Consul's own text.
type refusal struct {
	status int
	text   string
}

// Error returns the text.
func (r *refusal) Error() string { return r.text }

// refuse returns an error that is answered with status and text.
func refuse(status int, format string, args ...any) error {
	if len(args) == 0 {
		return &refusal{status, format}
	}
	return &refusal{status, fmt.Sprintf(format, args...)}
}

// fail answers with an error. Consul's clients repeat requests after status 500, so temporary faults get that status. Others get the status
// that describes them.
func (c *call) fail(err error) {
	var r *refusal
	if errors.As(err, &r) {
		writeText(c.w, r.status, r.text)
		return
	}
	var own *agent.Error
	if errors.As(err, &own) {
		text := own.Text
		if own.Hint != "" && own.Kind != fault.Denied {
			text += ": " + own.Hint
		}
		status := statusOf(own.Kind)
		switch own.Kind {
		case fault.Denied: // scripts are off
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
		c.api.o.Log.Error("a request of Consul's API failed", "method", c.r.Method, "endpoint", c.endpoint, "error", err)
	}
	writeText(c.w, statusOf(f.Kind), textOf(f))
}

// statusOf returns the HTTP status for each kind of fault.
func statusOf(k fault.Kind) int {
	switch k {
	case fault.Unauthenticated: // Consul answers an unknown token with 403.
		return http.StatusForbidden
	case fault.Unavailable: // Consul's clients retry only after status 500.
		return http.StatusInternalServerError
	default:
		return k.HTTPStatus()
	}
}

// textOf returns the text for a fault. Consul's clients search for "Permission denied" and "No cluster leader".
func textOf(f *fault.Error) string {
	text := f.Reason
	switch f.Kind {
	case fault.Denied, fault.Unauthenticated:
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

package web

import (
	"context"
	"errors"
	"net/http"
	"strings"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/console/backend"
)

// Problem describes an error for the templates "problem" and "problem-note".
type Problem struct {
	// State is denied, unavailable, missing, unsupported, invalid or failed.
	State               string
	Title, Detail, Hint string
	status              int
}

// ProblemOf returns the description of err, or nil if err is nil. A page uses it to show that one
// of its parts is absent, instead of failing as a whole.
func ProblemOf(err error) *Problem {
	if err == nil {
		return nil
	}
	f := fault.From(err)
	p := &Problem{Detail: sentence(err.Error()), Hint: sentence(f.Hint), status: f.Kind.HTTPStatus()}
	switch {
	case f.Kind == fault.Denied, f.Kind == fault.Unauthenticated:
		p.State, p.Title, p.status = "denied", "You do not have permission", http.StatusForbidden
	case errors.Is(f, backend.ErrLocalMemberSilent), errors.Is(f, backend.ErrEndpointSilent):
		p.State, p.Title, p.status = "unavailable", Capital(f.Reason), http.StatusServiceUnavailable
	case f.Kind == fault.Unavailable, errors.Is(err, context.DeadlineExceeded):
		p.State, p.Title, p.status = "unavailable", "The cluster is not responding", http.StatusServiceUnavailable
	case f.Kind == fault.NotFound:
		p.State, p.Title = "missing", "Not found"
	case f.Kind == fault.Unsupported:
		p.State, p.Title = "unsupported", "Not available here"
	case f.Kind == fault.Internal, f.Kind == fault.Corrupt:
		p.State, p.Title = "failed", "The request failed"
	default:
		p.State, p.Title = "invalid", "The request was rejected"
	}
	return p
}

// sentence turns an error message into a sentence.
func sentence(text string) string {
	if text == "" || strings.ContainsAny(text[len(text)-1:], ".?!") {
		return Capital(text)
	}
	return Capital(text) + "."
}

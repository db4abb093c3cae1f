package admintypes

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"

	"holdfast.dev/holdfast/internal/base/fault"
)

// ErrNoFormer means that there is no previous cluster to forget. The error kind causes clients to
// try the next member. In earlier releases, only the member that performed the failover records the
// previous cluster.
var ErrNoFormer = fault.New(fault.Unavailable, "this member waits for no former cluster")

// ErrGossipIncomplete means that an agent that is considered alive did not confirm a key operation.
var ErrGossipIncomplete = fault.New(fault.Unavailable, "an agent did not confirm the change of the gossip key").
	WithHint("an agent that has just stopped is still considered alive for a few seconds; run the command again")

// Problem is the JSON form of an error.
type Problem struct {
	Kind  uint8  `json:"kind"`
	Error string `json:"error"`
	Hint  string `json:"hint,omitempty"`
}

// ErrNoRoute is wrapped by the error returned when a server does not support a route, for example
// because it runs an earlier release.
var ErrNoRoute = errors.New("the server answered Not Found")

// ErrNotInMode is the response to a route that only other modes serve. It has no reason, so that
// clients of all releases decode it as ErrNoRoute.
var ErrNotInMode = &fault.Error{Kind: fault.NotFound}

// ModeError is an ErrNoRoute with the hint of an ErrNotInMode.
type ModeError struct{ Hint string }

// Error implements error.
func (ModeError) Error() string { return "the request is not available in this mode" }

// Unwrap returns ErrNoRoute.
func (ModeError) Unwrap() error { return ErrNoRoute }

// DecodeFault decodes an error response.
func DecodeFault(status int, body []byte) error {
	var p Problem
	if err := json.Unmarshal(body, &p); err != nil || p.Error == "" {
		if status == http.StatusNotFound && p.Hint != "" {
			return ModeError{p.Hint}
		}
		if status == http.StatusNotFound {
			return ErrNoRoute
		}
		return fmt.Errorf("the server answered %s", http.StatusText(status))
	}
	f := fault.New(fault.Kind(p.Kind), p.Error)
	if p.Hint != "" {
		return f.WithHint("%s", p.Hint)
	}
	return f
}

// ErrSealOnly is the response of an api.SealSocket to the routes of other modes.
var ErrSealOnly = fault.New(fault.Unsupported, "this admin socket serves only `holdfast seal`")

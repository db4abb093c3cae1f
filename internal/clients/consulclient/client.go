// Package consulclient implements the long-running clients of Consul's HTTP API, `consul lock` and
// `consul watch`.
//
// The package manages sessions, locks, semaphores, blocking queries and the child processes of both
// commands. Locks and semaphores use the same KV layout as Consul's Go client, so locks are
// interoperable with that client. The caller handles flags, and provides connections and TLS
// through an Agent.
//
// A lock that cannot be confirmed is treated as lost. A lock is released only after the child
// process has exited.
package consulclient

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"
)

// Agent sends requests to a Consul agent. Do does not return an error for an HTTP error status.
type Agent interface {
	Do(ctx context.Context, method, path string, query url.Values, body []byte) (Answer, error)
}

// Answer is an agent's HTTP response.
type Answer struct {
	Status int
	Index  uint64 // X-Consul-Index
	Body   []byte
}

// StatusError reports a response with an unexpected HTTP status.
type StatusError struct {
	Code int
	Text string
}

// Error returns the status code and the response body.
func (e *StatusError) Error() string {
	return fmt.Sprintf("unexpected response code: %d (%s)", e.Code, strings.TrimSpace(e.Text))
}

// Pair is a KV entry. Its JSON encoding matches Consul's Go client.
type Pair struct {
	Key                                 string
	CreateIndex, ModifyIndex, LockIndex uint64
	Flags                               uint64
	Value                               []byte
	Session                             string
}

const (
	requestTimeout = 15 * time.Second // per request, in addition to the blocking time
	longWait       = 5 * time.Minute
	retryPause     = time.Second
)

// KVPath returns the path of a key in the HTTP API.
func KVPath(key string) string {
	return "/v1/kv/" + (&url.URL{Path: strings.TrimPrefix(key, "/")}).EscapedPath()
}

// get sends a blocking query that waits up to wait for the index to change. If index is 0, the
// query does not block. A 404 response to a KV query is treated as an empty list.
func get(ctx context.Context, agent Agent, path string, query url.Values, index uint64, wait time.Duration) (Answer, error) {
	q := url.Values{}
	for name, values := range query {
		q[name] = values
	}
	limit := requestTimeout
	if index > 0 {
		q.Set("index", strconv.FormatUint(index, 10))
		q.Set("wait", fmt.Sprintf("%dms", max(wait.Milliseconds(), 1)))
		limit += wait + wait/16
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	a, err := agent.Do(ctx, http.MethodGet, path, q, nil)
	switch {
	case err != nil:
		return a, err
	case a.Status == http.StatusNotFound && strings.HasPrefix(path, "/v1/kv/"):
		a.Body = []byte("null")
	case a.Status != http.StatusOK:
		return a, &StatusError{a.Status, string(a.Body)}
	}
	a.Index = max(a.Index, 1) // ensure that the next query blocks
	return a, nil
}

// write sends a write request and decodes the response. Cancellation of ctx is ignored, so that the
// caller always learns whether the write must be undone.
func write[T any](ctx context.Context, agent Agent, method, path string, query url.Values, body []byte) (result T, err error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), requestTimeout)
	defer cancel()
	a, err := agent.Do(ctx, method, path, query, body)
	if err != nil {
		return result, err
	}
	if a.Status != http.StatusOK {
		return result, &StatusError{a.Status, string(a.Body)}
	}
	return Decode[T](a.Body)
}

// Decode decodes a JSON response body.
func Decode[T any](body []byte) (v T, err error) {
	if err := json.Unmarshal(body, &v); err != nil {
		return v, fmt.Errorf("unexpected response from the agent: %w", err)
	}
	return v, nil
}

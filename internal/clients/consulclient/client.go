// Package consulclient has the long-running clients of Consul's HTTP API: `consul lock` and `consul watch`.
//
// Job: sessions, locks and semaphores in the layout of Consul's Go client, so that both can share a lock; blocking queries; the child
// processes of both commands. Not its job: flags, connections and TLS, which the caller provides as an Agent.
//
// Invariants: a lock that cannot be confirmed counts as lost. A lock is released only after the child process has ended.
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

// Agent sends requests to a Consul agent. An answer with an error status is no error of Do.
type Agent interface {
	Do(ctx context.Context, method, path string, query url.Values, body []byte) (Answer, error)
}

// Answer is the answer of an agent.
type Answer struct {
	Status int
	Index  uint64 // X-Consul-Index
	Body   []byte
}

// StatusError is an answer with an unexpected status.
type StatusError struct {
	Code int
	Text string
}

// Error returns the status and the agent's text.
func (e *StatusError) Error() string {
	return fmt.Sprintf("unexpected response code: %d (%s)", e.Code, strings.TrimSpace(e.Text))
}

// Pair is a KV entry. Its JSON is that of Consul's Go client.
type Pair struct {
	Key                                 string
	CreateIndex, ModifyIndex, LockIndex uint64
	Flags                               uint64
	Value                               []byte
	Session                             string
}

const (
	requestTimeout = 15 * time.Second // for a request, in addition to the time that it blocks
	longWait       = 5 * time.Minute
	retryPause     = time.Second
)

// KVPath returns the path of a key in the HTTP API.
func KVPath(key string) string {
	return "/v1/kv/" + (&url.URL{Path: strings.TrimPrefix(key, "/")}).EscapedPath()
}

// get sends a query that blocks for at most wait while its index is still index; with index 0 it does not block. Status 404 of a KV
// query is an empty list.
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
	a.Index = max(a.Index, 1) // the next query has to block
	return a, nil
}

// write sends a change and decodes its answer. It is not interrupted when ctx ends, so that the caller knows what it has to undo.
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

// Decode decodes the JSON of an answer.
func Decode[T any](body []byte) (v T, err error) {
	if err := json.Unmarshal(body, &v); err != nil {
		return v, fmt.Errorf("unexpected answer of the agent: %w", err)
	}
	return v, nil
}

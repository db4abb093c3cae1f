// Package consulrun implements the long-running clients of Consul's HTTP API, `consul lock` and
// `consul watch`.
//
// The package manages sessions, locks, semaphores, blocking queries and the child processes of both
// commands. Locks and semaphores use the same KV layout as Consul's Go client, so locks are
// interoperable with that client.
//
// A lock that cannot be confirmed is treated as lost. A lock is released only after the child
// process has exited.
package consulrun

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/consulclient"
)

const (
	requestTimeout = 15 * time.Second // per request, in addition to the blocking time
	longWait       = 5 * time.Minute
	retryPause     = time.Second
)

// get sends a blocking query that waits up to wait for the index to change. If index is 0, the
// query does not block. A 404 response to a KV query is treated as an empty list.
func get(ctx context.Context, agent consulclient.Client, path string, query url.Values, index uint64, wait time.Duration) (body []byte, next uint64, _ error) {
	q := url.Values{}
	maps.Copy(q, query)
	limit := requestTimeout
	if index > 0 {
		q.Set("index", strconv.FormatUint(index, 10))
		q.Set("wait", fmt.Sprintf("%dms", max(wait.Milliseconds(), 1)))
		limit += wait + wait/16
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	r, err := agent.Do(ctx, http.MethodGet, path, q, nil)
	if consulclient.StatusOf(err) == http.StatusNotFound && strings.HasPrefix(path, "/v1/kv/") {
		r.Body, err = []byte("null"), nil
	}
	return r.Body, max(r.Index(), 1), err // an index of at least 1 makes the next query block
}

// write sends a write request and decodes the response. Cancellation of ctx is ignored, so that the
// caller always learns whether the write must be undone.
func write[T any](ctx context.Context, agent consulclient.Client, method, path string, query url.Values, body []byte) (result T, err error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), requestTimeout)
	defer cancel()
	_, err = agent.Call(ctx, method, path, query, body, &result)
	return result, err
}

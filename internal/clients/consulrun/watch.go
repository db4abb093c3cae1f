package consulrun

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"holdfast.dev/holdfast/internal/api/consulclient"
	"holdfast.dev/holdfast/internal/base/wait"
)

const maxBackoff = 30 * time.Second

// Watch monitors one view of an agent's data. It is not safe for concurrent use.
type Watch struct {
	kind, path string
	query      url.Values

	index     uint64
	last      []byte // previous view; nil until the first response
	lastEvent string
}

// NewWatch returns a watch of the given Consul watch type. params holds Consul's parameters: key,
// prefix, service, tag, passingonly, state, name and filter. NewWatch returns an error for a
// parameter that the type does not support.
func NewWatch(kind string, params url.Values) (*Watch, error) {
	w := &Watch{kind: kind, query: url.Values{}}
	required, optional := "", []string{"filter"}
	switch kind {
	case "key":
		required, optional, w.path = "key", nil, consulclient.KVPath(params.Get("key"))
	case "keyprefix":
		required, optional, w.path = "prefix", nil, consulclient.KVPath(params.Get("prefix"))
		w.query.Set("recurse", "")
	case "services", "nodes":
		w.path = "/v1/catalog/" + kind
	case "service":
		required, optional, w.path = "service", []string{"filter", "tag", "passingonly"}, "/v1/health/service/"+url.PathEscape(params.Get("service"))
	case "checks":
		optional, w.path = []string{"filter", "service", "state"}, "/v1/health/state/"+url.PathEscape(cmp.Or(params.Get("state"), "any"))
		if params.Has("service") {
			w.path = "/v1/health/checks/" + url.PathEscape(params.Get("service"))
		}
	case "event":
		optional, w.path = []string{"name"}, "/v1/event/list"
	default:
		return nil, consulError("Unsupported watch type: " + kind)
	}
	invalid := slices.DeleteFunc(slices.Sorted(maps.Keys(params)), func(name string) bool { return name == required || slices.Contains(optional, name) })
	passing, err := strconv.ParseBool(cmp.Or(params.Get("passingonly"), "false"))
	switch {
	case err != nil:
		return nil, consulError("Failed to parse passingonly flag: expected true or false")
	case required != "" && !params.Has(required):
		return nil, consulError("Must specify a single " + required + " to watch")
	case len(invalid) > 0:
		return nil, consulError(fmt.Sprintf("Invalid parameters: %v", invalid))
	case params.Has("service") && params.Has("state"):
		return nil, consulError("Cannot specify service and state")
	case passing:
		w.query.Set("passing", "1")
	}
	for _, name := range []string{"filter", "tag", "name"} {
		if params.Has(name) {
			w.query[name] = params[name]
		}
	}
	return w, nil
}

// consulError is an error whose message matches Consul's.
type consulError string

func (t consulError) Error() string { return string(t) }

// Next returns the view as compact JSON, along with its index. The first call returns immediately,
// and later calls block until the view changes. On a temporary error, Next calls the retrying
// function and retries the request.
func (w *Watch) Next(ctx context.Context, agent consulclient.Client, retrying func(err error, after time.Duration)) (view []byte, index uint64, err error) {
	backoff := wait.Backoff{First: retryPause, Limit: maxBackoff}
	for failures := 0; ; {
		body, next, err := get(ctx, agent, w.path, w.query, w.index, longWait)
		if status, ok := errors.AsType[*consulclient.StatusError](err); ok && status.Code < http.StatusInternalServerError && status.Code != http.StatusTooManyRequests {
			return nil, 0, err
		}
		if err != nil {
			delay := backoff.Delay(failures)
			if ctx.Err() == nil {
				retrying(err, delay)
			}
			if !wait.For(ctx, delay) {
				return nil, 0, ctx.Err()
			}
			w.index, failures = 0, failures+1 // the agent may now belong to a restored cluster with lower indexes
			continue
		}
		w.index, failures = next, 0
		if view, err = w.view(body); err != nil {
			return nil, 0, err
		}
		if view != nil && !bytes.Equal(view, w.last) {
			w.last = view
			return view, next, nil
		}
	}
}

// watchedEntry is a KV entry as a watch prints it. Consul's command differs from its API in the
// order of the fields, and in that it prints an empty Session.
type watchedEntry struct {
	Key                                        string
	CreateIndex, ModifyIndex, LockIndex, Flags uint64
	Value                                      []byte
	Session                                    string
}

// view converts a response to the JSON that Consul passes to a watch handler. It returns nil if
// there are no new events.
func (w *Watch) view(body []byte) ([]byte, error) {
	switch w.kind {
	case "key", "keyprefix":
		pairs, err := consulclient.Decode[[]watchedEntry](body)
		if err != nil {
			return nil, err
		}
		if w.kind == "key" && len(pairs) > 0 {
			return json.Marshal(pairs[0])
		}
		return json.Marshal(pairs)
	case "event":
		return w.newEvents(body)
	}
	view, err := consulclient.Decode[json.RawMessage](body)
	if err != nil {
		return nil, err
	}
	return json.Marshal(view)
}

// newEvents returns the events that have not been returned yet.
func (w *Watch) newEvents(body []byte) ([]byte, error) {
	ids, err := consulclient.Decode[[]struct{ ID string }](body)
	if err != nil {
		return nil, err
	}
	events, err := consulclient.Decode[[]json.RawMessage](body)
	if err != nil {
		return nil, err
	}
	events = events[1+slices.Index(ids, struct{ ID string }{w.lastEvent}):]
	if len(events) > 0 {
		w.lastEvent = ids[len(ids)-1].ID
	} else if w.last != nil {
		return nil, nil
	}
	return json.Marshal(events)
}

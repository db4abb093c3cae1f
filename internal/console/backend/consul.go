package backend

import (
	"context"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/consulclient"
	"holdfast.dev/holdfast/internal/base/fault"
)

// consulClient returns a client whose errors are faults. The targets that it passes to send are
// relative to /v1/.
func consulClient(send func(context.Context, adminclient.RawRequest) (adminclient.RawResponse, error)) consulclient.Client {
	return func(ctx context.Context, q consulclient.Request) (consulclient.Response, error) {
		wait, _ := time.ParseDuration(q.Query.Get("wait"))
		got, err := send(ctx, adminclient.RawRequest{Method: q.Method, Target: strings.TrimPrefix(q.Target(), "/v1/"), Body: q.Body, Wait: wait})
		missing := q.Method == http.MethodGet && got.Status == http.StatusNotFound
		if err == nil && got.Status != http.StatusOK && !missing {
			err = statusError(got)
		}
		return consulclient.Response(got), err
	}
}

// kindOfStatus maps HTTP status codes to fault kinds. Consul reports temporary failures with 500.
var kindOfStatus = map[int]fault.Kind{
	http.StatusBadRequest: fault.Invalid, http.StatusRequestEntityTooLarge: fault.Invalid, http.StatusNotFound: fault.NotFound,
	http.StatusUnauthorized: fault.Unauthenticated, http.StatusForbidden: fault.Denied, http.StatusConflict: fault.Conflict,
	http.StatusTooManyRequests: fault.Exhausted, http.StatusInsufficientStorage: fault.Exhausted, http.StatusNotImplemented: fault.Unsupported,
	http.StatusInternalServerError: fault.Unavailable, http.StatusServiceUnavailable: fault.Unavailable,
}

// statusError returns the fault for a response with a plain-text error.
func statusError(got adminclient.RawResponse) error {
	text := strings.TrimSpace(string(got.Body[:min(len(got.Body), 1000)]))
	if text == "" {
		text = http.StatusText(got.Status)
	}
	return fault.New(kindOfStatus[got.Status], text)
}

// ErrNoConsul means that the server does not serve the Consul API.
var ErrNoConsul = fault.New(fault.Unsupported, "service discovery is not enabled on this member").
	WithHint("services and the Consul KV store require a Consul agent, or a member of this release that was started with `holdfast server --listen-consul URL`")

// fromConsul reports whether the Consul API sent a response. That API sets the header on all of its
// responses, so a request that was answered without the header has not been executed.
func fromConsul(got adminclient.RawResponse) bool {
	return got.Header.Get("X-Consul-Default-ACL-Policy") != ""
}

// remoteConsul reaches the Consul API through the endpoints of a Cluster. A member of `holdfast
// server` serves it under admintypes.ConsulPrefix, and a Consul agent under /v1/.
type remoteConsul struct {
	cluster *Cluster
	agent   atomic.Bool // the last response came from /v1/
}

func (r *remoteConsul) send(ctx context.Context, q adminclient.RawRequest) (got adminclient.RawResponse, err error) {
	err = r.cluster.With(func(client *adminclient.Client) (err error) {
		path, wasAgent := q.Target, r.agent.Load()
		for _, agent := range []bool{wasAgent, !wasAgent} {
			if q.Target = admintypes.ConsulPrefix + path; agent {
				q.Target = "/v1/" + path
			}
			if got, err = client.Do(ctx, q); err != nil {
				return err
			}
			if fromConsul(got) {
				r.agent.Store(agent)
				return nil
			}
			if got.Status != http.StatusNotFound && got.Status != http.StatusUnsupportedMediaType {
				return statusError(got)
			}
		}
		return ErrNoConsul
	})
	return got, err
}

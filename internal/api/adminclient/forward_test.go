package adminclient

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"holdfast.dev/holdfast/internal/api"
)

// countingMember returns the URL of a server, and the number of requests that it has received.
func countingMember(t *testing.T, h http.HandlerFunc) (string, *atomic.Int32) {
	n := new(atomic.Int32)
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		n.Add(1)
		h(w, r)
	}))
	t.Cleanup(s.Close)
	return s.URL, n
}

func TestDoSendsAChangeOnce(t *testing.T) {
	t.Parallel()
	dying, _ := countingMember(t, func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) })
	failing, _ := countingMember(t, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusInternalServerError) })
	healthy, served := countingMember(t, func(http.ResponseWriter, *http.Request) {})
	do := func(method string, endpoints ...string) (RawResponse, error) {
		return New(Options{Endpoints: endpoints}).Do(t.Context(), RawRequest{Method: method, Target: "/v1/kv/a"})
	}
	if _, err := do("PUT", dying, healthy); !errors.Is(err, ErrOutcomeUnknown) {
		t.Errorf("a change on a lost connection returned %v", err)
	}
	if got, err := do("PUT", failing, healthy); err != nil || got.Status != http.StatusInternalServerError {
		t.Errorf("a failed change returned %d, %v", got.Status, err)
	}
	if served.Load() != 0 {
		t.Error("a change was sent to a second member")
	}
	if got, err := do("GET", dying, failing, healthy); err != nil || got.Status != http.StatusOK {
		t.Errorf("a read returned %d, %v", got.Status, err)
	}
	if got, err := do("PUT", "unix://"+t.TempDir()+"/none", healthy); err != nil || got.Status != http.StatusOK {
		t.Errorf("a change after a failed connection attempt returned %d, %v", got.Status, err)
	}
}

func TestLoginAgainAfterExpiry(t *testing.T) {
	t.Parallel()
	var logins, valid atomic.Int32
	member, _ := countingMember(t, func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path == "/v3/auth/authenticate":
			fmt.Fprintf(w, `{"token":"t%d"}`, logins.Add(1))
		case r.Header.Get("Authorization") == fmt.Sprintf("t%d", valid.Load()):
			fmt.Fprint(w, "{}")
		default:
			w.WriteHeader(http.StatusForbidden)
			fmt.Fprint(w, `{"kind":5,"error":"permission denied"}`)
		}
	})
	c := New(Options{Endpoints: []string{member}, User: "root", Password: "secret"})
	for _, step := range []struct {
		valid, logins int32
		ok            bool
	}{{0, 1, false}, {1, 1, true}, {2, 2, true}, {0, 3, false}} {
		valid.Store(step.valid)
		if _, err := api.Status.Call(t.Context(), c, api.None{}); (err == nil) != step.ok || logins.Load() != step.logins {
			t.Errorf("%+v: %d logins, error %v", step, logins.Load(), err)
		}
	}
}

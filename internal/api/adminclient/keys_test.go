package adminclient

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
)

func TestKeyClient(t *testing.T) {
	var asked []string
	var refusal atomic.Pointer[fault.Error] // of the member that was dialed last
	answers := map[string]error{"a": errors.New("connection refused"), "b": nil, "c": nil}
	members := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if f := refusal.Load(); f != nil {
			writeFault(w, f)
			return
		}
		writeJSON(w, http.StatusOK, pkitypes.KeyStatus{})
	}))
	defer members.Close()
	f := NewKeyClient(Options{Endpoints: []string{"http://a:1", "http://b:1", "http://c:1"}, Env: testEnv()})
	f.members.Load().stagger = time.Hour
	f.members.Load().dial = func(ctx context.Context, network, address string) (net.Conn, error) {
		name := strings.TrimSuffix(address, ":1")
		asked = append(asked, name)
		var f *fault.Error
		if err := answers[name]; err != nil && !errors.As(err, &f) {
			return nil, err
		}
		refusal.Store(f)
		return new(net.Dialer).DialContext(ctx, network, members.Listener.Addr().String())
	}
	ask := func(want string) error {
		t.Helper()
		asked = nil
		_, err := f.Status(t.Context())
		if got := strings.Join(asked, ""); got != want {
			t.Errorf("asked %s, want %s", got, want)
		}
		return err
	}
	if err := ask("ab"); err != nil {
		t.Error(err)
	}
	if err := ask("b"); err != nil { // the member that answered last is tried first
		t.Error(err)
	}
	answers["b"] = fault.New(fault.Denied, "permission denied") // a refusal is an answer
	if err := ask("b"); fault.From(err).Kind != fault.Denied {
		t.Error(err)
	}
	answers["b"] = fault.New(fault.Unsupported, "rpc not supported for learner")
	if err := ask("bc"); err != nil {
		t.Error(err)
	}
	answers["c"] = errors.New("gone for a while")
	if err := ask("cab"); err == nil {
		t.Error("nobody answers, and no error")
	}
	answers["c"] = nil
	answers["b"] = nil
	f.members.Load().first.Store(1)
	answers["b"] = fault.New(fault.Unavailable, "no leader")
	if err := ask("bc"); err != nil {
		t.Error(err)
	}
	answers["c"] = errors.New("gone")
	if err := ask("cab"); fault.From(err).Kind != fault.Unavailable || !strings.Contains(err.Error(), "connection refused") {
		t.Error(err)
	}
}

func TestKeyClientAcceptsLateResponse(t *testing.T) {
	t.Parallel()
	asked := make(chan struct{})
	silent := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		close(asked)
		<-r.Context().Done()
	}))
	defer silent.Close()
	slow := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		<-asked
		writeJSON(w, http.StatusOK, pkitypes.KeyStatus{KeyID: "late"})
	}))
	defer slow.Close()
	f := NewKeyClient(Options{Endpoints: []string{slow.URL, silent.URL}, Env: testEnv()})
	if got, err := f.Status(t.Context()); err != nil || got.KeyID != "late" {
		t.Errorf("got %+v, %v, want the response of the first member", got, err)
	}
}

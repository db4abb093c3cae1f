package cmdutil

import (
	"encoding/json"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/contexts"
	"holdfast.dev/holdfast/internal/base/fault"
)

// TestUserFlag: --user logs in once, as etcd's clients do. Later requests contain the token and never the password.
func TestUserFlag(t *testing.T) {
	logins := 0
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		data, err := io.ReadAll(r.Body)
		if err != nil {
			t.Error(err)
		}
		switch {
		case r.URL.Path != "/v3/auth/authenticate":
			if r.Header.Get("Authorization") != "token.1" || strings.Contains(string(data), "p:w") {
				t.Errorf("%s: %v %s", r.URL, r.Header, data)
			}
			io.WriteString(w, `{}`)
		case string(data) == `{"name":"root","password":"p:w"}`:
			logins++
			io.WriteString(w, `{"header":{},"token":"token.1"}`)
		default:
			w.WriteHeader(http.StatusBadRequest)
			io.WriteString(w, `{"code":3,"message":"invalid user ID or password"}`)
		}
	}))
	defer server.Close()
	ask := func(user string) error {
		a, err := (&Target{user: user}).ClientFor(contexts.Context{Endpoints: []string{server.URL}})
		for range 2 {
			if err == nil {
				_, err = api.ShowUpgrade.Call(t.Context(), a, api.None{})
			}
		}
		return err
	}
	if err := ask("root:p:w"); err != nil || logins != 1 {
		t.Errorf("%v after %d logins", err, logins)
	}
	t.Setenv("ETCDCTL_PASSWORD", "p:w")
	if err := ask("root"); err != nil || logins != 2 {
		t.Errorf("with the password in the environment: %v after %d logins", err, logins)
	}
	if err := ask("root:wrong"); err == nil || !strings.Contains(err.Error(), "invalid user ID") || strings.Contains(err.Error(), "wrong") {
		t.Errorf("a wrong password: %v", err)
	}
	t.Setenv("ETCDCTL_PASSWORD", "")
	for _, user := range []string{"root", "root:", ":p"} {
		if err := ask(user); err == nil || !strings.Contains(err.Error(), "NAME:PASSWORD") {
			t.Errorf("--user %s: %v", user, err)
		}
	}
}

// TestFailedCommandSaysWhatToDo: the hint takes the errors of all endpoints into account, not only the last one.
func TestFailedCommandSaysWhatToDo(t *testing.T) {
	answer := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusServiceUnavailable)
		json.NewEncoder(w).Encode(map[string]any{"error": "request timed out", "kind": fault.Unavailable})
	})
	noQuorum, foreign := httptest.NewServer(answer), httptest.NewUnstartedServer(answer)
	defer noQuorum.Close()
	foreign.Config.ErrorLog = log.New(io.Discard, "", 0) // the refused handshake
	foreign.StartTLS()
	defer foreign.Close()
	down := httptest.NewServer(answer)
	down.Close()
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	for _, c := range []struct{ endpoints, path, want string }{
		{noQuorum.URL, "tokens", "`holdfast status`"},
		{noQuorum.URL + "," + down.URL, "tokens", "`holdfast status`"},
		{down.URL, "tokens", "nothing is listening"},
		{down.URL + "," + noQuorum.URL, "status", "nothing is listening"},
		{foreign.URL, "status", "`holdfast context list`"},
	} {
		var text strings.Builder
		PrintError(&text, (&Target{Endpoints: c.endpoints}).Send(t.Context(), api.Request{Route: api.Status.Spec, Target: admintypes.AdminPrefix + c.path}))
		if !strings.Contains(text.String(), "hint: ") || !strings.Contains(text.String(), c.want) {
			t.Errorf("%s of %s: %s", c.path, c.endpoints, &text)
		}
	}
}

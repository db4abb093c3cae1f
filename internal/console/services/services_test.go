package services

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api/consulclient"
	"holdfast.dev/holdfast/internal/console/backend"
	"holdfast.dev/holdfast/internal/console/web"
)

// TestEarlierRelease renders pages from a Consul API that lacks Holdfast's summaries.
func TestEarlierRelease(t *testing.T) {
	bodies := map[string]string{
		"catalog/services": `{"web": ["v1"]}`,
		"kv/job/.lock":     `[{"Session": "s1"}]`,
		"session/list":     `[{"ID": "s1", "Name": "cron", "Node": "n1"}]`,
		"session/info/s1":  `[{"ID": "s1", "Name": "cron", "Node": "n1", "Behavior": "delete"}]`,
	}
	api := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, ok := bodies[strings.TrimPrefix(r.URL.Path, "/v1/")]
		if !ok {
			w.WriteHeader(http.StatusNotFound)
		}
		w.Write([]byte(body))
	})
	site := web.New(web.Options{
		Base: "/", Sections: []web.Section{New()}, Agent: true,
		Connect: func(r *http.Request) (*backend.Cluster, consulclient.Client, bool) {
			return nil, backend.NewInProcess(api).For(r), true
		},
	})
	for path, texts := range map[string][]string{
		"/services":                    {"earlier release", "name=web"},
		"/locks/consul":                {"earlier release", "enter its whole key"},
		"/locks/consul?q=job":          {"job/.lock", "cron"},
		"/locks/sessions":              {"earlier release", "cron"},
		"/locks/session/destroy?id=s1": {"earlier release", "will also be deleted"},
	} {
		r, w := httptest.NewRequest(http.MethodGet, path, nil), httptest.NewRecorder()
		r.Header.Set("Holdfast-Console", "1")
		site.ServeHTTP(w, r)
		for _, text := range texts {
			if w.Code != http.StatusOK || !strings.Contains(w.Body.String(), text) {
				t.Errorf("%s: status %d, want 200 and %q in %s", path, w.Code, text, w.Body)
			}
		}
	}
}

func TestBarShowsEveryState(t *testing.T) {
	for _, c := range []tally{{Passing: 1}, {Passing: 9999, Critical: 1}, {1, 1, 1, 1, 1}, {Critical: 9999, Unchecked: 1}} {
		x := 0
		for _, s := range c.Bar() {
			if s.X != x || s.Width < 4 {
				t.Errorf("%+v: %+v", c, c.Bar())
			}
			x += s.Width
		}
		if x != 100 {
			t.Errorf("%+v: the bar is %d units wide", c, x)
		}
	}
}

func TestContenders(t *testing.T) {
	for _, c := range []struct {
		key  string
		id   leaseID
		want bool
	}{
		{"/l/a1", 0xa1, true}, {"/l/-a1", -0xa1, true}, {"/l/a1", 0xa2, false}, {"/l/0", 0, false},
		{"/l/00a1", 0xa1, false}, {"/l/nested/a1", 0xa1, false},
	} {
		e := contender{Key: c.key}
		if e.setLease("/l", c.id); e.Foreign() == c.want {
			t.Errorf("%s with lease %v: contender = %v, want %v", c.key, c.id, !e.Foreign(), c.want)
		}
	}
}

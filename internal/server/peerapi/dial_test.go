package peerapi

import (
	"errors"
	"io"
	"net/http"
	"testing"

	"holdfast.dev/holdfast/internal/base/config"
)

func TestDialRefusals(t *testing.T) {
	t.Parallel()
	d, u := servePeer(t, http.NotFoundHandler(), "http")
	for rawURL, want := range map[string]error{"https://" + u.Host: errNoTLS, "https://moved.invalid:2380": errNoAddress} {
		if c, err := d.Dial(t.Context(), 1, rawURL); c != nil || !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", rawURL, err, want)
		}
	}
	for mode, allowed := range map[config.Mode]bool{config.ModeServer: false, config.ModeEtcd: true} {
		c, err := NewDialer(&config.Config{Mode: mode}, d.Registry, nil).Dial(t.Context(), 1, u.String())
		if err == nil {
			c.Close()
		}
		if (err == nil) != allowed {
			t.Errorf("plaintext in mode %v: got %v, want allowed=%v", mode, err, allowed)
		}
	}
}

// respondWith serves one path with a fixed body. It omits the cluster ID if cluster is empty.
func respondWith(path, cluster, body string) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc(path, func(w http.ResponseWriter, _ *http.Request) {
		if cluster != "" {
			w.Header().Set(clusterHeader, cluster)
		}
		_, _ = io.WriteString(w, body)
	})
	return mux
}

func TestReplaceRefusesInvalidResponses(t *testing.T) {
	t.Parallel()
	for name, h := range map[string]http.Handler{
		"no cluster ID":   respondWith(replacePath, "", `{"member":"1","members":[{"id":"1"}]}`),
		"unlisted member": respondWith(replacePath, "7", `{"member":"2","members":[{"id":"1"}]}`),
		"truncated":       respondWith(replacePath, "7", `{"member":"1"`),
	} {
		d, u := servePeer(t, h, "http")
		if r, err := d.Replace(t.Context(), u, "a", []string{"https://a"}); r != nil || err == nil || errors.Is(err, ErrNoResponse) {
			t.Errorf("%s: got %+v, %v", name, r, err)
		}
	}
}

func TestPeerStatusesFallsBackToMemberList(t *testing.T) {
	t.Parallel()
	d, etcd := servePeer(t, respondWith(membersPath, "7", etcdMembers), "http")
	_, older := servePeer(t, respondWith(membersPath, "1f", `[{"id":"1"}]`), "http")
	_, other := servePeer(t, http.NotFoundHandler(), "http")
	answers, failures := d.PeerStatuses(t.Context(), []string{etcd.String(), older.String(), other.String()})
	if s := answers[etcd.String()]; s == nil || !s.Etcd {
		t.Errorf("etcd is reported as %+v", s)
	}
	if s := answers[older.String()]; s == nil || s.Etcd || s.Cluster != 0x1f || len(s.Members) != 1 {
		t.Errorf("an earlier release is reported as %+v", s)
	}
	if len(answers) != 2 || len(failures) != 1 || failures[other.String()] == nil {
		t.Errorf("got %d answers and the failures %v", len(answers), failures)
	}
}

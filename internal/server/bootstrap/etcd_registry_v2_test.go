package bootstrap

import (
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/server/peerapi"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// Responses in the format of etcd 3.4. The guides' checks use a real etcd.
const (
	v2Missing   = `{"errorCode":100,"message":"Key not found","cause":"/hush","index":4}`
	v2SizeOfOne = `{"action":"get","node":{"key":"/hush/_config/size","value":"1","modifiedIndex":4,"createdIndex":4}}`
)

// discoveringCreator returns the member a, which has only a discovery URL.
func discoveringCreator(url string) *Creator {
	cr := etcdCreator("a", peerA, "", "etcd-cluster")
	cr.Config.Bootstrap.Discovery.URL, cr.Config.Bootstrap.Discovery.RequestTimeout = url, testkit.Patience
	cr.Env = authn.Env{Now: time.Now, Log: slog.New(slog.DiscardHandler)}
	return cr
}

// v2Service serves the token hush for a cluster of one member.
func v2Service() http.Handler {
	var node atomic.Value
	node.Store("")
	mux := http.NewServeMux()
	mux.HandleFunc("GET /hush/_config/size", func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, v2SizeOfOne) })
	mux.HandleFunc("GET /hush", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `{"node":{"key":"/hush","dir":true,"nodes":[{"key":"/hush/_config","dir":true}%s]}}`, node.Load())
	})
	mux.HandleFunc("PUT /hush/{id}", func(w http.ResponseWriter, r *http.Request) {
		if r.FormValue("prevExist") == "false" {
			node.Store(fmt.Sprintf(`,{"key":"/hush/%s","value":%q,"createdIndex":5}`, r.PathValue("id"), r.FormValue("value")))
			w.WriteHeader(http.StatusCreated)
			io.WriteString(w, `{"node":{}}`)
		}
	})
	return mux
}

func TestV2DiscoveryDerivesIDsFromTheURL(t *testing.T) {
	t.Parallel()
	direct, proxy, secure := httptest.NewServer(v2Service()), httptest.NewServer(v2Service()), httptest.NewTLSServer(v2Service())
	defer direct.Close()
	defer proxy.Close()
	defer secure.Close()
	ca := filepath.Join(t.TempDir(), "ca.pem")
	testkit.Check(t, os.WriteFile(ca, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: secure.Certificate().Raw}), 0o600))
	for _, d := range []config.Discovery{
		{URL: direct.URL + "/hush/"},
		{URL: fmt.Sprint("http://127.0.0.1:", testkit.FreePort(t), "/hush"), Proxy: proxy.Listener.Addr().String()},
		{URL: secure.URL + "/hush", CACertFile: ca},
	} {
		cr := discoveringCreator(d.URL)
		cr.Config.Bootstrap.Discovery.Proxy, cr.Config.Bootstrap.Discovery.CACertFile = d.Proxy, d.CACertFile
		discovery := &etcdDiscovery{config: cr.Config, env: cr.Env}
		if err := discovery.find(t.Context()); err != nil {
			t.Fatalf("%+v: %s", d, describe(err))
		}
		m, _, err := cr.initial(t.Context(), discovery.token)
		if err != nil || len(m.Voters) != 1 || m.Member != state.MemberID([]string{peerA}, strings.TrimSuffix(d.URL, "/")) {
			t.Fatalf("%+v: got %+v, %v; want one member whose ID derives from the URL", d, m, err)
		}
		if configured := cr.Config.Bootstrap.Token; m.Token != "etcd-cluster" || configured != m.Token {
			t.Errorf("%+v: the cluster token is %q and %q; want etcd-cluster, because backups contain it", d, m.Token, configured)
		}
	}
}

func TestV2DiscoveryRefusesResponses(t *testing.T) {
	t.Parallel()
	other := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("a redirect was followed") }))
	defer other.Close()
	for _, c := range []struct {
		status     int
		body, want string
		tls        bool
	}{
		{status: http.StatusTemporaryRedirect, want: "redirect"},
		{status: http.StatusNotFound, body: v2Missing, want: "size key not found"},
		{status: http.StatusNotFound, body: "no page /hush", want: "--enable-v2"},
		{status: http.StatusOK, body: `{"message":"/hush"}`, want: "--enable-v2"},
		{status: http.StatusUnauthorized, want: "--discovery-user"},
		{status: http.StatusOK, body: v2SizeOfOne + strings.Repeat(" ", maxV2Response), want: "larger than 1 MiB"},
		{status: http.StatusOK, body: v2SizeOfOne, want: "--discovery-cacert", tls: true},
	} {
		s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Location", other.URL)
			w.WriteHeader(c.status)
			io.WriteString(w, c.body)
		}))
		if s.Config.ErrorLog = log.New(io.Discard, "", 0); c.tls {
			s.StartTLS()
		} else {
			s.Start()
		}
		m, err := discoveringCreator(s.URL + "/hush").etcd(t.Context())
		if text := describe(err); m != nil || !strings.Contains(text, c.want) || strings.Contains(text, "hush") {
			t.Errorf("status %d: got %q, want %q without the token", c.status, text, c.want)
		}
		s.Close()
	}
}

func TestUnreachableV2ServiceIsTemporary(t *testing.T) {
	t.Parallel()
	cr := discoveringCreator(fmt.Sprint("http://127.0.0.1:", testkit.FreePort(t), "/hush"))
	service, err := (&etcdDiscovery{config: cr.Config, env: cr.Env}).openV2(cr.Config.Bootstrap.Discovery)
	testkit.Check(t, err)
	if _, err := fetchRoster(t.Context(), service); !errors.Is(err, errServiceDown) || strings.Contains(describe(err), "hush") {
		t.Errorf("got %q, want %q without the token", describe(err), errServiceDown)
	}
}

func TestEmptyMemberRefusesDiscoverySettings(t *testing.T) {
	t.Parallel()
	s := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("the service was contacted") }))
	defer s.Close()
	for want, change := range map[string]func(*config.Bootstrap){
		"Choose one of":                 func(b *config.Bootstrap) { b.InitialCluster, b.Discovery.URLFromFlag = "a="+peerA, true },
		"only bootstraps a new cluster": func(b *config.Bootstrap) { b.State = "existing" },
		"set --discovery (":             func(b *config.Bootstrap) { b.Discovery.URL = "hush" },
		"set --discovery-proxy":         func(b *config.Bootstrap) { b.Discovery.Proxy = "ftp://hush" },
		"to --discovery-user":           func(b *config.Bootstrap) { b.Discovery.URL = strings.Replace(s.URL, "//", "//u:hush@", 1) },
	} {
		cr := discoveringCreator(s.URL + "/hush")
		change(&cr.Config.Bootstrap)
		if m, err := cr.etcd(t.Context()); m != nil || !strings.Contains(describe(err), want) || strings.Contains(describe(err), "hush") {
			t.Errorf("got %q, want %q without the token", describe(err), want)
		}
	}
}

func TestDiscoveryVariableYieldsToOtherSources(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*config.Bootstrap){
		"list": func(b *config.Bootstrap) { b.InitialCluster = "a=" + peerA },
		"SRV":  func(b *config.Bootstrap) { b.SRVDomain = "example.com" },
		"v3":   func(b *config.Bootstrap) { b.Discovery.Endpoints = []string{peerB} },
	} {
		for _, clusterState := range []string{"new", "existing"} {
			var logged strings.Builder
			cr := discoveringCreator("invalid")
			cr.Config.Bootstrap.State, cr.Env.Log = clusterState, slog.New(slog.NewTextHandler(&logged, nil))
			change(&cr.Config.Bootstrap)
			if err := (&etcdDiscovery{config: cr.Config, env: cr.Env}).checkURL(); err != nil || !strings.Contains(logged.String(), "has no effect") {
				t.Errorf("%s, %s: got %v and the log %q; want only a warning", name, clusterState, err, &logged)
			}
		}
	}
}

func TestUnnamedRestoreWithDiscoveryURL(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		flag, force bool
		want        error
		warns       bool
	}{{flag: true, want: errDiscoveryRestores}, {flag: true, force: true}, {warns: true}} {
		var logged strings.Builder
		cr := discoveringCreator("invalid")
		cr.Config.Bootstrap.Discovery.URLFromFlag, cr.Config.Bootstrap.ForceNewCluster = c.flag, c.force
		cr.Env.Log = slog.New(slog.NewTextHandler(&logged, nil))
		o := &peerapi.Offer{Restored: true, Member: 1, Members: []state.Member{{ID: 1, Name: config.DefaultName, PeerURLs: []string{"http://localhost:2380"}}}}
		err := cr.Fit(t.Context(), o)
		if !errors.Is(err, c.want) || o.Alone != (err == nil) || strings.Contains(logged.String(), "forms a cluster alone") != c.warns {
			t.Errorf("%+v: got %+v, %v and the log %q", c, o, err, &logged)
		}
		if text := describe(err) + logged.String(); !c.force && !(strings.Contains(text, "--initial-cluster") && strings.Contains(text, "--force-new-cluster")) {
			t.Errorf("%+v: got %q, want both remedies", c, text)
		}
		if want := state.MemberID([]string{peerA}, "etcd-cluster"); c.warns && o.Member != want {
			t.Errorf("%+v: the member's ID is %x, want %x as without the URL", c, o.Member, want)
		}
	}
}

// FuzzV2Response decodes any response of a discovery service. An accepted response has a node or
// the expected error code, and every error has a hint.
func FuzzV2Response(f *testing.F) {
	f.Add(http.StatusOK, "4", []byte(v2SizeOfOne))
	f.Add(http.StatusNotFound, "", []byte(v2Missing))
	f.Add(http.StatusOK, "x", []byte(`{"node":{"nodes":[{"key":"/t/1","value":"a=http://a:1","createdIndex":5},null]}}`))
	f.Add(http.StatusOK, "-1", []byte(`{"node":`))
	f.Fuzz(func(t *testing.T, status int, index string, body []byte) {
		fuzztest.Bounded(t, len(body), func() {
			r, err := decodeV2(status, index, body, v2KeyNotFound)
			if err != nil {
				fuzztest.Hinted(t, err)
				return
			}
			if r.Node == nil {
				if status < http.StatusBadRequest {
					t.Errorf("status %d was accepted without a node", status)
				}
				return
			}
			var listed roster
			for _, n := range r.Node.Nodes {
				listed.entries = append(listed.entries, registration{value: n.Value})
			}
			if members, err := listed.members(); err == nil && len(members) != len(listed.entries) {
				t.Errorf("%d registrations gave %d members", len(listed.entries), len(members))
			}
			if u := httpURL(r.Node.Value); u != nil && u.Host == "" {
				t.Errorf("%q was accepted without a host", r.Node.Value)
			}
		})
	})
}

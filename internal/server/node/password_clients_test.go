package node_test

import (
	"crypto/tls"
	"net/http"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testca"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestPasswordClients(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	m.Config.Auth.PasswordClients = true
	m.Start()
	admin, ctx := m.Client(), inprocess.Context(t)
	base := strings.TrimSuffix(m.AdminURL(""), "/holdfast/v1/")
	bare := &tls.Config{RootCAs: m.ClientTLS().RootCAs}
	status := func(conf *tls.Config, method, path, token string) int {
		r, err := http.NewRequestWithContext(ctx, method, base+path, strings.NewReader(`{"key": "aw==", "name": "root", "password": "pw"}`))
		testkit.Check(t, err)
		r.Header.Set("Authorization", token)
		answer, err := (&http.Transport{TLSClientConfig: conf, DisableKeepAlives: true}).RoundTrip(r)
		if err != nil {
			return 0
		}
		answer.Body.Close()
		return answer.StatusCode
	}
	never := []string{
		"GET /holdfast/v1/status", "GET /holdfast/v1/trust", "GET /holdfast/v1/access/self", "GET /holdfast/v1/ca/authorities", "GET /v3/../holdfast/v1/trust",
		"GET /metrics", "GET /health", "GET /debug/vars", "POST /grpc.health.v1.Health/Check",
	}
	etcd := []string{"GET /version", "POST /v3/kv/range", "POST /v3/kv/put", "POST /v3/auth/authenticate", "POST /v3/auth/status", "POST /v3/maintenance/status"}
	expect := func(when string, requests []string, token string, want int) {
		t.Helper()
		for _, request := range requests {
			method, path, _ := strings.Cut(request, " ")
			if got := status(bare, method, path, token); got != want {
				t.Errorf("%s: %s gets %d, want %d", when, request, got, want)
			}
		}
	}
	expect("in a new cluster", append(etcd, never...), "", http.StatusForbidden)

	_, err := admin.UserAdd(ctx, "root", "pw")
	testkit.Check(t, err)
	_, err = admin.UserGrantRole(ctx, "root", "root")
	testkit.Check(t, err)
	_, err = admin.AuthEnable(ctx)
	testkit.Check(t, err)
	login, err := admin.Authenticate(ctx, "root", "pw")
	testkit.Check(t, err)
	expect("as root", never, login.Token, http.StatusForbidden)
	expect("as root", etcd, login.Token, http.StatusOK)
	expect("without a login", []string{"POST /v3/kv/range", "POST /v3/auth/status"}, "", http.StatusBadRequest) // etcd's "user name is empty"
	foreign, pair := bare.Clone(), testca.New(t, "foreign").Issue("root").TLS()
	foreign.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &pair, nil }
	if got := status(foreign, "GET", "/version", ""); got != 0 {
		t.Errorf("a foreign certificate gets %d, want a failed handshake", got)
	}
	if s := inprocess.Call(t, m, api.Status, api.None{}); !strings.Contains(strings.Join(s.Weakenings, " "), "auth.password-clients") {
		t.Errorf("the insecure settings are %q", s.Weakenings)
	}

	client := inprocess.Connect(t, clientv3.Config{Endpoints: admin.Endpoints(), TLS: bare, Username: "root", Password: "pw"})
	if answer, err := healthpb.NewHealthClient(client.ActiveConnection()).Check(ctx, &healthpb.HealthCheckRequest{}); err == nil {
		t.Errorf("the gRPC health service answers %v", answer)
	}
	watch := client.Watch(ctx, "k", clientv3.WithCreatedNotify())
	if got := <-watch; !got.Created {
		t.Fatalf("the watch begins with %+v", got)
	}
	_, err = admin.AuthDisable(ctx)
	testkit.Check(t, err)
	inprocess.Put(t, admin, "k", "secret")
	for got := range watch {
		if len(got.Events) > 0 {
			t.Fatalf("after auth disable, the watch delivers %+v", got)
		}
	}
	testkit.Check(t, ctx.Err()) // the member has ended the watch
	expect("after auth disable", append(etcd, never...), login.Token, http.StatusForbidden)
}

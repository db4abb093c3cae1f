package node_test

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/contexts"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// outbound returns the certificate of the member's client context.
func (m *testMember) outbound() authn.Outbound {
	m.t.Helper()
	f, err := contexts.Load(m.Env.UserConfigDir)
	check(m.t, err)
	c, err := f.Get("")
	check(m.t, err)
	return authn.Outbound{CertFile: c.CertFile, KeyFile: c.KeyFile, CAFile: c.CAFile}
}

// clientTLS returns the TLS configuration from the client context that the member has written.
func (m *testMember) clientTLS() *tls.Config {
	m.t.Helper()
	conf, err := authn.OutboundConfig(m.outbound(), authn.Env{Now: m.Env.Now, Rand: rand.Reader})
	check(m.t, err)
	return conf
}

func (m *testMember) client() *clientv3.Client {
	return connect(m.t, clientv3.Config{Endpoints: m.Config.Listen.Client.Strings(), TLS: m.clientTLS()})
}

// admin calls Holdfast's own administration with the member's client context.
func (m *testMember) admin(method, path, body string, into any) int {
	m.t.Helper()
	status, data := m.adminAnswer(method, path, body)
	if into != nil && status == http.StatusOK {
		check(m.t, json.Unmarshal(data, into))
	}
	return status
}

func (m *testMember) adminAnswer(method, path, body string) (status int, data []byte) {
	m.t.Helper()
	c := &http.Client{Transport: &http.Transport{TLSClientConfig: m.clientTLS(), DisableKeepAlives: true}, Timeout: testkit.Patience}
	req, err := http.NewRequestWithContext(m.t.Context(), method, m.Config.Listen.Client[0].String()+"/holdfast/v1/"+path, strings.NewReader(body))
	check(m.t, err)
	resp, err := c.Do(req)
	check(m.t, err)
	defer resp.Body.Close()
	data, err = io.ReadAll(resp.Body)
	check(m.t, err)
	return resp.StatusCode, data
}

func (m *testMember) token() string {
	m.t.Helper()
	var answer struct{ Token string }
	if code := m.admin(http.MethodPost, "tokens", "{}", &answer); code != http.StatusOK {
		m.t.Fatalf("no token: %d", code)
	}
	return answer.Token
}

// TestServer starts with nothing but a name and ports: mutual TLS works at once with the context that it wrote, and
// nothing else does.
func TestServer(t *testing.T) {
	t.Parallel()
	m := server(t, "one")
	m.Config.Raft.StrictReconfig = true // or the status would list an insecure setting
	m.Start()
	cl := m.client()
	put(t, cl, "k", "v")
	wantKey(t, cl, "k", "v")

	var s admintypes.Status
	if code := m.admin(http.MethodGet, "status", "", &s); code != http.StatusOK {
		t.Fatalf("status: %d", code)
	}
	if len(s.Weakenings) != 0 || s.Mode != "server" || s.Leader != s.Member || s.Sealing.Fingerprint == "" || len(s.Certificates) == 0 {
		t.Errorf("status: %+v", s)
	}
	for _, c := range s.Certificates {
		if !c.RenewsItself || time.Until(c.NotAfter) < 20*24*time.Hour {
			t.Errorf("certificate: %+v", c)
		}
	}
	// Without a certificate nothing is served on the data port, and the public port serves no data.
	bare := &tls.Config{InsecureSkipVerify: true} // it is the refusal that is tested
	plain := &http.Client{Transport: &http.Transport{TLSClientConfig: bare, DisableKeepAlives: true}, Timeout: testkit.Patience}
	if resp, err := plain.Get(m.Config.Listen.Client[0].String() + "/version"); err == nil {
		resp.Body.Close()
		t.Errorf("the data port answered without a certificate: %s", resp.Status)
	}
	public := m.Config.Listen.Public[0].String()
	for path, want := range map[string]int{"/livez": 200, "/v1/root": 200, "/version": 404, "/holdfast/v1/status": 404, "/v3/kv/range": 404, "/metrics": 404} {
		resp, err := plain.Get(public + path)
		check(t, err)
		resp.Body.Close()
		if resp.StatusCode != want {
			t.Errorf("public %s: %d, want %d", path, resp.StatusCode, want)
		}
	}
	m.Stop()
	m.Start()
	wantKey(t, m.client(), "k", "v")
	if key, err := filepath.Glob(filepath.Join(m.Env.UserConfigDir, "holdfast", "kek", "*.kek")); err != nil || len(key) != 1 {
		t.Errorf("the sealing key is not under the user's configuration directory: %v %v", key, err)
	}
}

// TestNeverInTheClear: the data directory of a secured member never starts as `holdfast etcd`, which would serve it to everybody, even if the
// files that say which command has created it are deleted.
func TestNeverInTheClear(t *testing.T) {
	t.Parallel()
	m := server(t, "one")
	m.Start()
	m.Stop()
	m.Config.Mode = config.ModeEtcd
	key, err := filepath.Glob(filepath.Join(m.Env.UserConfigDir, "holdfast", "kek", "*.kek"))
	if err != nil || len(key) != 1 {
		t.Fatal(key, err)
	}
	m.Config.Seal.KEK = "file:" + key[0]
	m.StartFails("`holdfast server`")
	check(t, os.Remove(filepath.Join(m.Config.DataDir, "pki", "member")))
	m.StartFails("without the file pki/member")
	check(t, os.RemoveAll(filepath.Join(m.Config.DataDir, "audit"))) // as if it had crashed before it wrote who it is
	m.StartFails("`holdfast server`")
	check(t, os.RemoveAll(filepath.Join(m.Config.DataDir, "pki")))
	m.StartFails("`holdfast server`")
	if _, err := os.Stat(filepath.Join(m.Config.DataDir, "pki", "member")); err == nil {
		t.Error("the refused start left a file that says who the member is")
	}
}

// TestJoin adds a second and a third member with tokens.
func TestJoin(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	one, two := server(t, "one"), server(t, "two")
	one.Config.Raft.StrictReconfig, two.Config.Raft.StrictReconfig = true, true
	one.Start()
	cl := one.client()
	put(t, cl, "k", "v")
	two.Config.Join = one.token()
	two.Start()
	wantKey(t, two.client(), "k", "v")
	f, err := contexts.Load(two.Env.UserConfigDir)
	check(t, err)
	c, err := f.Get("")
	check(t, err)
	if want := append(two.Config.Listen.Client.Strings(), one.Config.Listen.Client.Strings()...); !slices.Equal(c.Endpoints, want) {
		t.Errorf("the context of the second member has the endpoints %v, want %v", c.Endpoints, want)
	}
	list, err := cl.MemberList(timeout(t))
	check(t, err)
	if len(list.Members) != 2 {
		t.Fatalf("members: %v", list.Members)
	}
	for _, m := range list.Members {
		if m.IsLearner || m.Name == "" {
			t.Errorf("not a voter, or without a name: %v", m)
		}
	}
	// The token is used up, and one of another cluster does not fit.
	three := server(t, "three")
	three.Config.Join = two.Config.Join
	three.StartFails("unknown, used up or expired")
	three.StartFails("`holdfast token create`")
	other := server(t, "other")
	other.Start()
	at := strings.Index(two.Config.Join, "@")
	foreign := other.token()
	three.Config.Join = foreign[:strings.Index(foreign, "@")] + two.Config.Join[at:]
	three.StartFails("") // its checksum covers the endpoints
	// A joined member restarts without its token, and its own user is an admin too.
	two.Stop()
	two.Start()
	put(t, two.client(), "k2", "v2")
	wantKey(t, cl, "k2", "v2")
	three.Config.Join = two.token()
	three.Start()
	wantKey(t, three.client(), "k2", "v2")
}

// TestForceNewServer continues with the data of one member when the other is lost for good, and then adds members again. The first member has not
// flushed its state since the other joined, so only its log contains the other one.
func TestForceNewServer(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	one, two := server(t, "one"), server(t, "two")
	two.Config.Bootstrap.ForceNewCluster = true
	two.StartFails("--force-new-cluster requires the data of an existing member")
	two.Config.Bootstrap.ForceNewCluster = false
	one.Start()
	put(t, one.client(), "k", "v")
	two.Config.Join = one.token()
	two.Start()
	one.Stop()
	two.Stop()
	two.Launch()
	two.AwaitLog("this member is not connected to any peer")
	two.Stop()
	var next *testMember
	for i, sole := range []*testMember{one, two} {
		sole.Config.Join, sole.Config.Bootstrap.ForceNewCluster = "", true
		if i == 1 {
			sole.StartFails("another member of the cluster is running")
			one.Stop()
			next.Stop()
			sole.rearmForce()
		}
		sole.Start()
		wantKey(t, sole.client(), "k", "v")
		sole.Stop()
		sole.Config.Bootstrap.ForceNewCluster = false
		sole.Start()
		next = server(t, fmt.Sprint("next", i))
		next.Config.Join = sole.token()
		next.Start()
		wantKey(t, next.client(), "k", "v")
		list, err := next.client().MemberList(timeout(t))
		check(t, err)
		if len(list.Members) != 2 {
			t.Errorf("members: %v", list.Members)
		}
	}
}

// TestRenewal moves the clock past two thirds of the certificates' lives.
func TestRenewal(t *testing.T) {
	t.Parallel()
	m := server(t, "one")
	var clock inprocess.Clock
	m.Env.Now = clock.Now
	m.Start()
	before := m.serial()
	clock.Advance(25 * 24 * time.Hour)
	testkit.Until(t, "the certificate is renewed", func() bool { return m.serial() != before })
	put(t, m.client(), "k", "v")
}

// serial is that of the certificate on the data port.
func (m *testMember) serial() string {
	m.t.Helper()
	return m.shown().SerialNumber.String()
}

// shown is the certificate on the data port.
func (m *testMember) shown() (cert *x509.Certificate) {
	m.t.Helper()
	conf := m.clientTLS()
	conf.VerifyConnection = func(cs tls.ConnectionState) error {
		cert = cs.PeerCertificates[0]
		return nil
	}
	conf.InsecureSkipVerify = true
	d := tls.Dialer{Config: conf}
	ctx, cancel := context.WithTimeout(m.t.Context(), 5*time.Second)
	defer cancel()
	c, err := d.DialContext(ctx, "tcp", m.Config.Listen.Client[0].Host)
	check(m.t, err)
	c.Close()
	return cert
}

// TestNoPlaintextSecrets looks for private keys in the data directory.
func TestNoPlaintextSecrets(t *testing.T) {
	t.Parallel()
	m := server(t, "one")
	m.Start()
	put(t, m.client(), "canary-key", "canary-value")
	m.Stop()
	err := filepath.WalkDir(m.Config.DataDir, func(path string, d os.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		data, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		for _, mark := range []string{"PRIVATE KEY", "canary", "issuer"} {
			if strings.Contains(string(data), mark) {
				t.Errorf("%s holds %q in the clear", path, mark)
			}
		}
		return nil
	})
	check(t, err)
}

// TestForeignCertificate: a certificate of another authority, here that of another cluster, is refused.
func TestForeignCertificate(t *testing.T) {
	t.Parallel()
	one, other := server(t, "one"), server(t, "other")
	one.Start()
	other.Start()
	conf := other.clientTLS()
	conf.RootCAs = one.clientTLS().RootCAs
	c := &http.Client{Transport: &http.Transport{TLSClientConfig: conf, DisableKeepAlives: true}, Timeout: testkit.Patience}
	resp, err := c.Get(one.Config.Listen.Client[0].String() + "/version")
	if err == nil {
		resp.Body.Close()
		t.Fatalf("it came in: %s", resp.Status)
	}
	one.AwaitLog("rejected connection on client endpoint") // in TLS 1.3 the client knows before the server has said so
}

// TestRecoveryCode opens a data directory whose key was lost.
func TestRecoveryCode(t *testing.T) {
	t.Parallel()
	m := server(t, "one")
	m.Start()
	put(t, m.client(), "k", "v")
	var answer struct{ Code string }
	if code := m.admin(http.MethodPost, "recovery", "{}", &answer); code != http.StatusOK || answer.Code == "" {
		t.Fatalf("no code: %d", code)
	}
	m.Stop()
	check(t, os.RemoveAll(filepath.Join(m.Env.UserConfigDir, "holdfast", "kek")))
	m.StartFails("does not exist")
	paper := filepath.Join(t.TempDir(), "paper")
	check(t, os.WriteFile(paper, []byte(strings.ToLower(answer.Code)+"\n"), 0o600))
	m.Config.Seal.KEK = "recovery-file:" + paper
	m.Start()
	wantKey(t, m.client(), "k", "v")
}

// TestDirectory opens the directory of a stopped member, and cannot open it while the member runs.
func TestDirectory(t *testing.T) {
	t.Parallel()
	m := server(t, "one")
	m.Start()
	put(t, m.client(), "k", "v")
	env := datadir.System(slog.New(slog.DiscardHandler))
	env.UserConfigDir = m.Env.UserConfigDir
	c := *m.Config
	if d, err := datadir.OpenExisting(&c, env); err == nil {
		d.Close()
		t.Fatal("opened while the member runs")
	}
	m.Stop()
	d, err := datadir.OpenExisting(&c, env)
	check(t, err)
	if s := d.Sealing(); s.Fingerprint == "" || len(s.Slots) != 1 {
		t.Errorf("sealing: %+v", s)
	}
	check(t, d.Close())
}

// TestPublicBadInput sends invalid requests to the only port that needs no client certificate.
func TestPublicBadInput(t *testing.T) {
	t.Parallel()
	m := server(t, "one")
	m.Start()
	c := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}, Timeout: testkit.Patience} // a stranger does not verify
	defer c.CloseIdleConnections()
	post := func(body string) (int, string) {
		t.Helper()
		resp, err := c.Post(m.Config.Listen.Public[0].String()+"/v1/join", "application/json", strings.NewReader(body))
		check(t, err)
		defer resp.Body.Close()
		data, err := io.ReadAll(resp.Body)
		check(t, err)
		return resp.StatusCode, string(data)
	}
	for body, want := range map[string]int{
		"":                              http.StatusBadRequest,
		"{":                             http.StatusBadRequest,
		"[]":                            http.StatusBadRequest,
		`{"surprise":1}`:                http.StatusBadRequest,
		`{}`:                            http.StatusForbidden,
		`{"token":"HF1-nonsense"}`:      http.StatusForbidden,
		`{"token":"` + m.token() + `"}`: http.StatusBadRequest, // no signing requests
		`{"token":"` + strings.Repeat("x", 2<<20) + `"}`: http.StatusBadRequest,
	} {
		code, answer := post(body)
		if code != want || !strings.Contains(answer, `"error"`) {
			t.Errorf("%.60q: %d %s, want %d", body, code, answer, want)
		}
	}
	put(t, m.client(), "k", "v")
	list, err := m.client().MemberList(timeout(t))
	check(t, err)
	if len(list.Members) != 1 {
		t.Errorf("a stranger made members: %v", list.Members)
	}
}

// TestTokensNeedAdmin: a client certificate is not enough to create tokens or recovery codes.
func TestTokensNeedAdmin(t *testing.T) {
	t.Parallel()
	m := etcdCluster(t, 1)[0]
	m.Start()
	for _, path := range []string{"tokens", "recovery"} {
		resp, err := http.Post(m.Config.Listen.Client[0].String()+"/holdfast/v1/"+path, "application/json", strings.NewReader("{}"))
		check(t, err)
		resp.Body.Close()
		if resp.StatusCode != http.StatusForbidden {
			t.Errorf("%s: %s", path, resp.Status)
		}
	}
}

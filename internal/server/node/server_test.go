package node_test

import (
	"crypto/tls"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestServer starts with nothing but a name and ports: mutual TLS works at once with the context that it wrote, and
// nothing else does.
func TestServer(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	m.Config.Raft.StrictReconfig = true // or the status would list an insecure setting
	m.Start()
	cl := m.Client()
	inprocess.Put(t, cl, "k", "v")
	inprocess.WantKey(t, cl, "k", "v")

	s := inprocess.Call(t, m, api.Status, api.None{})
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
		testkit.Check(t, err)
		resp.Body.Close()
		if resp.StatusCode != want {
			t.Errorf("public %s: %d, want %d", path, resp.StatusCode, want)
		}
	}
	m.Stop()
	m.Start()
	inprocess.WantKey(t, m.Client(), "k", "v")
	if key, err := filepath.Glob(filepath.Join(m.Env.UserConfigDir, "holdfast", "kek", "*.kek")); err != nil || len(key) != 1 {
		t.Errorf("the sealing key is not under the user's configuration directory: %v %v", key, err)
	}
}

// TestNeverInTheClear: the data directory of a secured member never starts as `holdfast etcd`, which would serve it to everybody, even if the
// files that say which command has created it are deleted.
func TestNeverInTheClear(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	m.Start()
	m.Stop()
	m.Config.Mode = config.ModeEtcd
	key, err := filepath.Glob(filepath.Join(m.Env.UserConfigDir, "holdfast", "kek", "*.kek"))
	if err != nil || len(key) != 1 {
		t.Fatal(key, err)
	}
	m.Config.Seal.KEK = "file:" + key[0]
	m.StartFails("`holdfast server`")
	testkit.Check(t, os.Remove(filepath.Join(m.Config.DataDir, "pki", "member")))
	m.StartFails("without the file pki/member")
	testkit.Check(t, os.RemoveAll(filepath.Join(m.Config.DataDir, "audit"))) // as if it had crashed before it wrote who it is
	m.StartFails("`holdfast server`")
	testkit.Check(t, os.RemoveAll(filepath.Join(m.Config.DataDir, "pki")))
	m.StartFails("`holdfast server`")
	if _, err := os.Stat(filepath.Join(m.Config.DataDir, "pki", "member")); err == nil {
		t.Error("the refused start left a file that says who the member is")
	}
}

// TestNoPlaintextSecrets looks for private keys in the data directory.
func TestNoPlaintextSecrets(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	m.Start()
	inprocess.Put(t, m.Client(), "canary-key", "canary-value")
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
	testkit.Check(t, err)
}

// TestForeignCertificate: a certificate of another authority, here that of another cluster, is refused.
func TestForeignCertificate(t *testing.T) {
	t.Parallel()
	one, other := inprocess.NewServer(t, "one"), inprocess.NewServer(t, "other")
	one.Start()
	other.Start()
	conf := other.ClientTLS()
	conf.RootCAs = one.ClientTLS().RootCAs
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
	m := inprocess.NewServer(t, "one")
	m.Start()
	inprocess.Put(t, m.Client(), "k", "v")
	answer := inprocess.Call(t, m, api.KeyringCode.Create, api.None{})
	m.Stop()
	testkit.Check(t, os.RemoveAll(filepath.Join(m.Env.UserConfigDir, "holdfast", "kek")))
	m.StartFails("does not exist")
	paper := filepath.Join(t.TempDir(), "paper")
	testkit.Check(t, os.WriteFile(paper, []byte(strings.ToLower(answer.Code)+"\n"), 0o600))
	m.Config.Seal.KEK = "recovery-file:" + paper
	m.Start()
	inprocess.WantKey(t, m.Client(), "k", "v")
}

// TestDirectory opens the directory of a stopped member, and cannot open it while the member runs.
func TestDirectory(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	m.Start()
	inprocess.Put(t, m.Client(), "k", "v")
	env := datadir.System(slog.New(slog.DiscardHandler))
	env.UserConfigDir = m.Env.UserConfigDir
	c := *m.Config
	if d, err := datadir.OpenExisting(&c, env); err == nil {
		d.Close()
		t.Fatal("opened while the member runs")
	}
	m.Stop()
	d, err := datadir.OpenExisting(&c, env)
	testkit.Check(t, err)
	if s := d.Sealing(); s.Fingerprint == "" || len(s.Slots) != 1 {
		t.Errorf("sealing: %+v", s)
	}
	testkit.Check(t, d.Close())
}

// TestPublicBadInput sends invalid requests to the only port that needs no client certificate.
func TestPublicBadInput(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	m.Start()
	c := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}, Timeout: testkit.Patience} // a stranger does not verify
	defer c.CloseIdleConnections()
	post := func(body string) (int, string) {
		t.Helper()
		resp, err := c.Post(m.Config.Listen.Public[0].String()+"/v1/join", "application/json", strings.NewReader(body))
		testkit.Check(t, err)
		defer resp.Body.Close()
		data, err := io.ReadAll(resp.Body)
		testkit.Check(t, err)
		return resp.StatusCode, string(data)
	}
	for body, want := range map[string]int{
		"":                                  http.StatusBadRequest,
		"{":                                 http.StatusBadRequest,
		"[]":                                http.StatusBadRequest,
		`{"surprise":1}`:                    http.StatusBadRequest,
		`{}`:                                http.StatusForbidden,
		`{"token":"HF1-nonsense"}`:          http.StatusForbidden,
		`{"token":"` + m.JoinToken() + `"}`: http.StatusBadRequest, // no signing requests
		`{"token":"` + strings.Repeat("x", 2<<20) + `"}`: http.StatusBadRequest,
	} {
		code, answer := post(body)
		if code != want || !strings.Contains(answer, `"error"`) {
			t.Errorf("%.60q: %d %s, want %d", body, code, answer, want)
		}
	}
	inprocess.Put(t, m.Client(), "k", "v")
	list, err := m.Client().MemberList(inprocess.Context(t))
	testkit.Check(t, err)
	if len(list.Members) != 1 {
		t.Errorf("a stranger made members: %v", list.Members)
	}
}

// TestTokensNeedAdmin: a client certificate is not enough to create tokens or recovery codes.
func TestTokensNeedAdmin(t *testing.T) {
	t.Parallel()
	m := inprocess.NewEtcd(t, 1)[0]
	m.Start()
	for _, path := range []string{"tokens", "recovery"} {
		resp, err := http.Post(m.Config.Listen.Client[0].String()+"/holdfast/v1/"+path, "application/json", strings.NewReader("{}"))
		testkit.Check(t, err)
		resp.Body.Close()
		if resp.StatusCode != http.StatusForbidden {
			t.Errorf("%s: %s", path, resp.Status)
		}
	}
}

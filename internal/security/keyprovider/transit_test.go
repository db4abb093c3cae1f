package keyprovider

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/testutil/providertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestVault(t *testing.T) {
	t.Parallel()
	v := providertest.StartVault(t)
	p, wrapped := testContract(t, v, v.Pause, v.Resume)

	v.Seal()
	wantError(t, unwrap(t, p, wrapped), seal.ErrUnavailable, "unseal")
	v.Unseal()

	v.Rotate()
	wantCurrent(t, p, wrapped, false)
	wantCurrent(t, p, wrap(t, p), true)
	check(t, unwrap(t, p, wrapped))
	v.MinDecryptionVersion(2)
	wantError(t, unwrap(t, p, wrapped), seal.ErrWrongKEK, "min_decryption_version to 1")
	v.MinDecryptionVersion(1)

	v.Do("POST", "auth/token/revoke", map[string]any{"token": v.NewToken(map[string]any{"policies": []string{"holdfast"}})})
	wantError(t, unwrap(t, p, wrapped), seal.ErrUnavailable, "403")
	v.NewToken(map[string]any{"policies": []string{"holdfast"}, "renewable": false})
	check(t, unwrap(t, p, wrapped))

	token := v.NewToken(map[string]any{"policies": []string{"holdfast"}, "period": "1h"})
	check(t, unwrap(t, p, wrapped))
	if data := v.Do("POST", "auth/token/lookup", map[string]any{"token": token})["data"].(map[string]any); data["last_renewal_time"] == nil {
		t.Errorf("the token was not renewed: %v", data)
	}

	// These are the token roles that the manual recommends.
	for cidr, valid := range map[string]bool{"127.0.0.1/32": true, "192.0.2.1/32": false} {
		v.Do("POST", "auth/token/roles/member", map[string]any{"allowed_policies": "holdfast", "orphan": true, "period": "72h", "bound_cidrs": cidr})
		auth := v.Do("POST", "auth/token/create/member", map[string]any{})["auth"].(map[string]any)
		check(t, os.WriteFile(v.TokenFile, []byte(auth["client_token"].(string)), 0o600))
		if err := unwrap(t, p, wrapped); valid {
			check(t, err)
		} else {
			wantError(t, err, seal.ErrUnavailable, "this host's address")
		}
	}

	v.Do("DELETE", "transit/keys/holdfast", nil)
	for _, policy := range []string{"holdfast", "root"} {
		v.NewToken(map[string]any{"policies": []string{policy}})
		wantError(t, wrapError(t, p), seal.ErrUnavailable, "the key does not exist")
		wantError(t, unwrap(t, p, wrapped), seal.ErrWrongKEK, "the key does not exist")
	}
	if _, err := p.Dependencies(t.Context()); err != nil {
		t.Error(err)
	}
}

// mockVault implements the requests that this package sends. Its ciphertext contains the plaintext.
type mockVault struct {
	mu               sync.Mutex
	version, minimum int
	token, namespace string
	lease, renewals  int
	storage          string
	override         http.HandlerFunc
}

func (m *mockVault) set(change func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	change()
}

func (m *mockVault) respond(status int, body string) {
	m.set(func() {
		m.override = func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(status)
			fmt.Fprint(w, body)
		}
	})
}

func (m *mockVault) redirect(status int, prefix string) {
	m.set(func() {
		m.override = func(w http.ResponseWriter, r *http.Request) { http.Redirect(w, r, prefix+r.URL.Path, status) }
	})
}

func (m *mockVault) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	m.mu.Lock()
	defer m.mu.Unlock()
	var body struct{ Plaintext, Ciphertext, Type string }
	_ = json.NewDecoder(r.Body).Decode(&body)
	var version int
	var plaintext string
	_, _ = fmt.Sscanf(body.Ciphertext, "vault:v%d:%s", &version, &plaintext)
	switch {
	case m.override != nil:
		m.override(w, r)
	case r.URL.Path == "/v1/sys/seal-status":
		fmt.Fprintf(w, `{"storage_type":%q}`, m.storage)
	case r.Header.Get("X-Vault-Token") != m.token || r.Header.Get("X-Vault-Namespace") != m.namespace:
		http.Error(w, `{"errors":["permission denied"]}`, http.StatusForbidden)
	case r.URL.Path == "/v1/auth/token/renew-self":
		m.renewals++
		fmt.Fprintf(w, `{"auth":{"lease_duration":%d}}`, m.lease)
	case r.URL.Path == "/v1/t/encrypt/k":
		fmt.Fprintf(w, `{"data":{"ciphertext":"vault:v%d:%s"}}`, m.version, body.Plaintext)
	case strings.HasPrefix(r.URL.Path, "/v1/t/encrypt/"):
		http.Error(w, `{"errors":["unknown key type `+body.Type+`"]}`, http.StatusBadRequest)
	case r.URL.Path != "/v1/t/decrypt/k":
		http.Error(w, `{"errors":["encryption key not found"]}`, http.StatusBadRequest)
	case version < m.minimum:
		http.Error(w, `{"errors":["too old"]}`, http.StatusBadRequest)
	default:
		fmt.Fprintf(w, `{"data":{"plaintext":%q}}`, plaintext)
	}
}

type transitLab struct {
	*mockVault
	server            *httptest.Server
	tokenFile, caFile string
	location          string
}

func newTransitLab(t *testing.T, clientAuth tls.ClientAuthType) *transitLab {
	dir := t.TempDir()
	l := &transitLab{mockVault: &mockVault{version: 1, token: "s.first", lease: 3600}, tokenFile: filepath.Join(dir, "token"), caFile: filepath.Join(dir, "ca")}
	l.server = httptest.NewUnstartedServer(l.mockVault)
	l.server.TLS, l.server.Config.ErrorLog = &tls.Config{ClientAuth: clientAuth}, log.New(io.Discard, "", 0)
	l.server.StartTLS()
	t.Cleanup(l.server.Close)
	check(t, os.WriteFile(l.tokenFile, []byte("\ufeffs.first\r\n"), 0o600))
	check(t, os.WriteFile(l.caFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: l.server.Certificate().Raw}), 0o600))
	l.location = "transit:" + l.server.URL + "/t/k?token-file=" + l.tokenFile + "&ca-file=" + l.caFile
	return l
}

func TestTransitResponses(t *testing.T) {
	t.Parallel()
	l := newTransitLab(t, tls.NoClientCert)
	l.set(func() { l.namespace = "team/a" })
	p := open(t, l.location+"&namespace=team/a")
	wrapped := wrap(t, p)
	wantCurrent(t, p, wrapped, true)
	l.set(func() { l.version = 2 })
	wantCurrent(t, p, wrapped, false)
	check(t, unwrap(t, p, wrapped))
	l.set(func() { l.minimum = 2 })
	wantError(t, unwrap(t, p, wrapped), seal.ErrWrongKEK, "min_decryption_version to 1")

	typo := open(t, strings.Replace(l.location, "/t/k?", "/t/typo?", 1)+"&namespace=team/a")
	wantError(t, wrapError(t, typo), seal.ErrUnavailable, "the key does not exist")
	wantError(t, unwrap(t, typo, wrapped), seal.ErrWrongKEK, "the key does not exist")

	for _, c := range []struct {
		status     int
		body, want string
	}{
		{503, `{"errors":["Vault is sealed"]}`, "unseal"},
		{403, `{"errors":["bad token s.first"]}`, "bad token [token]"},
		{404, `{"errors":["no handler"]}`, "mounted at t"},
		{400, `{"errors":["anything"]}`, "a test with a new key also failed"},
		{400, `<html>`, "not valid JSON"},
		{502, `<html>`, "Bad Gateway"},
		{200, `{}`, "no plaintext"},
		{200, strings.Repeat(" ", maxVaultResponse+1), "larger than"},
	} {
		l.respond(c.status, c.body)
		wantError(t, unwrap(t, p, wrapped), seal.ErrUnavailable, c.want)
	}
}

func TestTransitToken(t *testing.T) {
	t.Parallel()
	l := newTransitLab(t, tls.NoClientCert)
	p := open(t, l.location)
	renewals := func() (n int) {
		l.set(func() { n = l.renewals })
		return n
	}
	wrapped := wrap(t, p)
	check(t, unwrap(t, p, wrapped))
	if n := renewals(); n != 1 {
		t.Fatalf("the token was renewed %d times", n)
	}

	l.set(func() { l.token, l.lease = "s.second", 1 })
	wantError(t, unwrap(t, p, wrapped), seal.ErrUnavailable, "403")
	for content, want := range map[string]string{"": "is empty", "a\nb": "malformed"} {
		check(t, os.WriteFile(l.tokenFile, []byte(content), 0o600))
		wantError(t, unwrap(t, p, wrapped), seal.ErrUnavailable, want)
	}
	check(t, os.Remove(l.tokenFile))
	wantError(t, unwrap(t, p, wrapped), seal.ErrUnavailable, "cannot read the token")
	check(t, os.WriteFile(l.tokenFile, []byte("s.second"), 0o600))
	check(t, unwrap(t, p, wrapped))
	if n := renewals(); n != 2 {
		t.Fatalf("the tokens were renewed %d times", n)
	}
	s := p.(*provider).backend.(*transit).server
	if left := time.Until(s.renewAt); left > time.Second/3 {
		t.Fatalf("a lease of one second is renewed after %v", left)
	}
	testkit.Until(t, "the renewal to be due", func() bool { return time.Now().After(s.renewAt) })
	check(t, unwrap(t, p, wrapped))
	if n := renewals(); n != 3 {
		t.Fatalf("the tokens were renewed %d times", n)
	}
}

func TestSlowRenewalIsNotAbandoned(t *testing.T) {
	t.Parallel()
	release, abandoned := make(chan struct{}), make(chan bool, 1)
	mock := &mockVault{version: 1, token: "s.first"}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.HasSuffix(r.URL.Path, "/renew-self") {
			mock.ServeHTTP(w, r)
			return
		}
		_, _ = io.Copy(io.Discard, r.Body) // The server notices a disconnect only after the body.
		select {
		case <-release:
			abandoned <- false
		case <-r.Context().Done():
			abandoned <- true
		}
	}))
	defer server.Close()
	finish := sync.OnceFunc(func() { close(release) })
	defer finish()
	tokenFile := filepath.Join(t.TempDir(), "token")
	check(t, os.WriteFile(tokenFile, []byte("s.first"), 0o600))
	p := impatient(t, "transit:"+server.URL+"/t/k?token-file="+tokenFile)
	successes := 0
	testkit.Until(t, "requests to succeed during the renewal", func() bool {
		if wrapError(t, p) == nil {
			successes++
		}
		return successes == 3
	})

	finish()
	if <-abandoned {
		t.Error("the client disconnected during the renewal")
	}
}

func TestTransitEnvironment(t *testing.T) {
	for _, name := range []string{"BAO_TOKEN", "BAO_CACERT", "VAULT_TOKEN", "VAULT_CACERT"} {
		t.Setenv(name, "")
	}
	l := newTransitLab(t, tls.NoClientCert)
	p := open(t, "transit:"+l.server.URL+"/t/k")
	wantError(t, wrapError(t, p), seal.ErrUnavailable, "cannot verify the server")
	_, err := (&vaultServer{}).token()
	wantError(t, err, seal.ErrUnavailable, "no token is configured")

	// A local agent needs no token.
	agent := &httptest.Server{Listener: listenUnix(t), Config: &http.Server{Handler: &mockVault{version: 1}}}
	agent.Start()
	defer agent.Close()
	local := open(t, "transit:unix://"+agent.Listener.Addr().String()+"?key=t/k")
	check(t, unwrap(t, local, wrap(t, local)))

	for _, prefix := range []string{"VAULT", "BAO"} {
		t.Setenv(prefix+"_TOKEN", "s.first")
		t.Setenv(prefix+"_CACERT", l.caFile)
		wrap(t, p)
		t.Setenv(prefix+"_TOKEN", "s.wrong")
		t.Setenv(prefix+"_CACERT", l.tokenFile)
	}
	wrap(t, open(t, l.location)) // The options take precedence.
}

func TestTransitClientCertificate(t *testing.T) {
	t.Parallel()
	l := newTransitLab(t, tls.RequireAnyClientCert)
	wantError(t, wrapError(t, open(t, l.location)), seal.ErrUnavailable)
	der, err := x509.MarshalPKCS8PrivateKey(l.server.TLS.Certificates[0].PrivateKey)
	check(t, err)
	keyFile := filepath.Join(t.TempDir(), "key")
	check(t, os.WriteFile(keyFile, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), 0o600))
	wrap(t, open(t, l.location+"&cert-file="+l.caFile+"&key-file="+keyFile))
}

func TestTransitRedirects(t *testing.T) {
	t.Parallel()
	standby, active := newTransitLab(t, tls.NoClientCert), newTransitLab(t, tls.NoClientCert)
	plain := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("a request was sent without TLS") }))
	defer plain.Close()
	p := open(t, standby.location)
	for _, c := range []struct {
		status       int
		target, want string
	}{
		{307, plain.URL, "it leads to http://"},
		{302, active.server.URL, "302"},
		{307, active.server.URL + "/other", "same path"},
		{307, standby.server.URL, "too many"},
	} {
		standby.redirect(c.status, c.target)
		wantError(t, wrapError(t, p), seal.ErrUnavailable, "refused to follow a redirect", c.want)
	}
	standby.redirect(307, active.server.URL)
	check(t, unwrap(t, p, wrap(t, p)))
}

func TestTransitDependencies(t *testing.T) {
	t.Parallel()
	l := newTransitLab(t, tls.NoClientCert)
	for storage, want := range map[string][]string{"raft": nil, "etcd": {"etcd"}, "consul": {"consul"}, "": {"etcd", "consul"}, "new": {"etcd", "consul"}} {
		l.set(func() { l.storage = storage })
		if d, err := open(t, l.location).Dependencies(t.Context()); err != nil || d.Host != "127.0.0.1" || !slices.Equal(d.Stores, want) {
			t.Errorf("storage %q: got %v, %v", storage, d, err)
		}
	}
	l.respond(502, "")
	_, err := open(t, l.location).Dependencies(t.Context())
	wantError(t, err, seal.ErrUnavailable)
	if d, err := open(t, l.location+"&storage=elsewhere").Dependencies(t.Context()); err != nil || d.Stores != nil {
		t.Errorf("storage=elsewhere: got %v, %v", d, err)
	}
}

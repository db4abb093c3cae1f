package certagent

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/pem"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/pemfile"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/adminapi"
	"holdfast.dev/holdfast/internal/testutil/fuzztest/onemember"
)

type plainSecrets struct{}

func (plainSecrets) Seal(_, _ string, secret []byte) ([]byte, error) { return secret, nil }
func (plainSecrets) Open(_, _ string, sealed []byte) ([]byte, error) { return sealed, nil }

// cluster is a member with a public port, an authority named web, and a clock that it shares with the host.
type cluster struct {
	t    *testing.T
	own  *authority.Authority
	now  atomic.Int64 // seconds
	away atomic.Bool
	port *httptest.Server
}

func (c *cluster) clock() time.Time { return time.Unix(c.now.Load(), 0) }

func (c *cluster) pass(d time.Duration) { c.now.Add(int64(d / time.Second)) }

func (c *cluster) env() authn.Env { return authn.Env{Now: c.clock, Rand: rand.Reader} }

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newCluster(t *testing.T) *cluster {
	t.Helper()
	c := &cluster{t: t}
	c.now.Store(onemember.Now().Unix())
	core, log := onemember.Start(t), slog.New(slog.DiscardHandler)
	c.own = authority.New(authority.Options{
		Core: core, Secrets: plainSecrets{}, System: policy.NewSystem("authority"), Cluster: onemember.Cluster, Member: onemember.Member,
		Now: c.clock, Rand: rand.Reader, Log: log, Secret: func() []byte { return make([]byte, 32) },
		Endpoints: func() []string { return nil }, AllEndpoints: func() []string { return []string{c.port.Listener.Addr().String()} },
	})
	src := certs.Source{Now: c.clock(), Rand: rand.Reader}
	first, err := authority.NewBootstrap(src, onemember.Cluster)
	check(t, err)
	check(t, errors.Join(c.own.ClusterIssuers.Establish(t.Context(), first), c.own.ClusterIssuers.Load(t.Context())))
	for name, life := range map[string]time.Duration{"web": 90 * 24 * time.Hour, "short": time.Hour} {
		p := certs.DefaultPolicy()
		p.Life = certs.Duration(life)
		_, err = c.own.Lifecycle.Create(t.Context(), admin(), authority.CreateRequest{Name: name, Mode: pkitypes.ModeSelfSigned, Policy: &p})
		check(t, err)
	}
	h := adminapi.New(adminapi.Options{
		Authority: c.own, Core: core, Member: onemember.Member, Now: c.clock, Log: log, Principal: func(context.Context) policy.Principal { return policy.Principal{} },
	}).PublicHandler()
	key, err := certs.GenerateKey(rand.Reader)
	check(t, err)
	issuer := first.Issuer(policy.RoleMember)
	leaf, err := certs.Issue(src, issuer, certs.Request{Profile: certs.ServerProfile, CommonName: "m", Hosts: []string{"127.0.0.1"}, Key: key.Public(), Life: 3 * 365 * 24 * time.Hour})
	check(t, err)
	c.port = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if c.away.Load() {
			panic(http.ErrAbortHandler)
		}
		h.ServeHTTP(w, r)
	}))
	c.port.TLS = &tls.Config{MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{{Certificate: [][]byte{leaf.Raw, issuer.Certificate.Raw, first.Root.Raw}, PrivateKey: key}}}
	c.port.StartTLS()
	t.Cleanup(c.port.Close)
	return c
}

func admin() policy.Principal {
	return policy.NewHolder("ann", policy.Certificate{Issuer: "aa", Serial: "01"}, policy.RoleAdmin, true)
}

// issue writes a directory as `holdfast ca issue` does.
func (c *cluster) issue(name string) string {
	c.t.Helper()
	dir := c.t.TempDir()
	key, err := certs.GenerateKey(rand.Reader)
	check(c.t, err)
	csr, err := certs.NewLeafRequest(certs.Source{Now: c.clock(), Rand: rand.Reader}, key, certs.DN{{Name: "commonName", Value: "a.example"}}, []string{"a.example"})
	check(c.t, err)
	s, err := c.own.Signing.Sign(c.t.Context(), admin(), authority.SignRequest{Authority: name, Profile: "server", CSR: csr})
	check(c.t, err)
	keyText, err := certs.EncodeKey(key)
	check(c.t, err)
	origin, err := c.own.Describer.Origin(s.Named).Text()
	check(c.t, err)
	anchors, err := c.own.Directory.Anchors(c.t.Context(), s.Named)
	check(c.t, err)
	for name, data := range map[string][]byte{KeyFile: keyText, CertFile: certs.EncodeCertificates(s.Chain...), CAFile: certs.EncodeCertificates(anchors...), OriginFile: origin} {
		check(c.t, os.WriteFile(filepath.Join(dir, name), data, 0o600))
	}
	return dir
}

// keeper returns the keeper of one certificate, which a test moves by hand.
func (c *cluster) keeper(one Certificate) (*keeper, *bytes.Buffer) {
	c.t.Helper()
	config := &Config{Certificates: []Certificate{one}}
	check(c.t, config.Check())
	var log bytes.Buffer
	a, err := New(config, c.env(), slog.New(slog.NewTextHandler(&log, nil)))
	check(c.t, err)
	return a.keepers[0], &log
}

func read(t *testing.T, parts ...string) string {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(parts...))
	check(t, err)
	return string(data)
}

// TestAgentRenews: nothing happens before its time, the cluster may be away, a host may be off for a year; and the program is told each time, until
// it has heard.
func TestAgentRenews(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	dir, place := c.issue("web"), t.TempDir()
	site, count, broken := filepath.Join(place, "site.pem"), filepath.Join(place, "count"), filepath.Join(place, "broken")
	k, log := c.keeper(Certificate{Dir: dir, Copy: Copies{Combined: site, CA: filepath.Join(place, "ca.crt")}, ReloadShell: "test ! -e " + broken + " && echo x >> " + count})
	told := func(want int) {
		t.Helper()
		k.report(t.Context(), stepReload, k.reload(t.Context()))
		if data, err := os.ReadFile(count); len(data) != 2*want {
			t.Fatalf("the program was told %d times, want %d (%v)\n%s", len(data)/2, want, err, log)
		}
	}
	first := read(t, dir, CertFile)
	k.reconcile(t.Context())
	told(1)
	if got := read(t, site); got != first+read(t, dir, KeyFile) || read(t, place, "ca.crt") != read(t, dir, CAFile) {
		t.Errorf("the copy has %s", got)
	}
	c.pass(53 * 24 * time.Hour)
	k.reconcile(t.Context())
	told(1)
	if read(t, dir, CertFile) != first {
		t.Error("renewed too early")
	}
	c.pass(8 * 24 * time.Hour)
	c.away.Store(true)
	k.reconcile(t.Context())
	told(1)
	if read(t, dir, CertFile) != first || !strings.Contains(log.String(), "step=renew") {
		t.Errorf("without a cluster: %s", log)
	}
	c.away.Store(false)
	check(t, os.WriteFile(broken, nil, 0o600))
	k.reconcile(t.Context())
	told(1)
	second := read(t, dir, CertFile)
	if second == first || read(t, site) != second+read(t, dir, KeyFile) {
		t.Errorf("not renewed: %s", log)
	}
	check(t, os.Remove(broken))
	k, log = c.keeper(k.Certificate) // the agent was started again: it still knows that the program was not told
	k.reconcile(t.Context())
	told(2)
	c.pass(365 * 24 * time.Hour)
	k.reconcile(t.Context())
	told(3)
	if h, err := k.store.load(); err != nil || !h.leaf().NotAfter.After(c.clock()) {
		t.Errorf("after a year off: %v\n%s", err, log)
	}
}

// TestAgentRefused: a revoked certificate is not asked for at every look, but another one in its place is taken at once.
func TestAgentRefused(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	dir := c.issue("web")
	k, log := c.keeper(Certificate{Dir: dir})
	h, err := k.store.load()
	check(t, err)
	_, err = c.own.Revoker.Revoke(t.Context(), admin(), authority.RevokeRequest{Authority: "web", Certificate: h.leaf()})
	check(t, err)
	c.pass(65 * 24 * time.Hour)
	k.reconcile(t.Context())
	if !strings.Contains(log.String(), "revoked") || k.refusedSerial == "" {
		t.Errorf("%s", log)
	}
	if again, err := k.renewIfDue(t.Context(), h); again || err != nil {
		t.Errorf("asked again at once: %v %v", again, err)
	}
	other := c.issue("short")
	for _, name := range []string{KeyFile, CertFile, OriginFile} {
		check(t, os.Rename(filepath.Join(other, name), filepath.Join(dir, name)))
	}
	c.pass(55 * time.Minute)
	k.reconcile(t.Context())
	if h, err = k.store.load(); err != nil || h.leaf().NotAfter.Sub(c.clock()) < 55*time.Minute {
		t.Errorf("the new one was not renewed: %v\n%s", err, log)
	}
}

// TestTrustChanges: another bundle of the authority reaches the file, and the program.
func TestTrustChanges(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	dir := c.issue("web")
	k, log := c.keeper(Certificate{Dir: dir, Reload: []string{"touch", filepath.Join(t.TempDir(), "told")}})
	now := read(t, dir, CAFile)
	other := newCluster(t).issue("short")
	check(t, os.Rename(filepath.Join(other, CAFile), filepath.Join(dir, CAFile))) // as if the host had an old bundle
	k.reconcile(t.Context())
	if read(t, dir, CAFile) != now {
		t.Errorf("the bundle is the old one: %s", log)
	}
	check(t, k.reload(t.Context()))
	if _, err := os.Stat(k.Reload[1]); err != nil {
		t.Error(err)
	}
}

// TestNewKey: a crash between the two files leaves a pair that fits at the next look.
func TestNewKey(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	dir := c.issue("web")
	s := In(dir)
	oldKey, oldCert := read(t, s.Key), read(t, s.Cert)
	_, err := s.Renew(t.Context(), c.env(), true)
	check(t, err)
	newKey, newCert := read(t, s.Key), read(t, s.Cert)
	if newKey == oldKey || newCert == oldCert {
		t.Fatal("key or certificate is the old one")
	}
	if _, err := pemfile.KeyPair([]byte(newCert), []byte(newKey)); err != nil {
		t.Error(err)
	}
	for _, done := range []int{0, 1, 2} { // how many of the two were in their places
		files := []struct{ name, old, now string }{{s.Key, oldKey, newKey}, {s.Cert, oldCert, newCert}}
		for i, f := range files {
			text := f.old
			if i < done {
				text = f.now
			}
			check(t, os.WriteFile(f.name, []byte(text), 0o600))
		}
		check(t, os.WriteFile(s.pending(), []byte(newCert+newKey), 0o600))
		_, err := s.load()
		check(t, err)
		if _, err := os.Stat(s.pending()); !errors.Is(err, os.ErrNotExist) || read(t, s.Key) != newKey || read(t, s.Cert) != newCert {
			t.Errorf("after a crash with %d files done: %v", done, err)
		}
	}
}

// TestReplace: a file keeps owner and mode, a link stays a link, and nothing else is left in the directory.
func TestReplace(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	file, link := filepath.Join(dir, "real"), filepath.Join(dir, "link")
	check(t, os.WriteFile(file, []byte("old"), 0o600))
	check(t, os.Chmod(file, 0o640))
	check(t, os.Symlink(file, link))
	for i, want := range []bool{true, false} {
		if changed, err := replace(link, []byte("new"), Attributes{}, 0o600); err != nil || changed != want {
			t.Errorf("round %d: %v %v", i, changed, err)
		}
	}
	info, err := os.Lstat(link)
	check(t, err)
	behind, err := os.Stat(file)
	check(t, err)
	entries, err := os.ReadDir(dir)
	check(t, err)
	if info.Mode()&os.ModeSymlink == 0 || behind.Mode().Perm() != 0o640 || read(t, file) != "new" || len(entries) != 2 {
		t.Errorf("%v %v %v", info.Mode(), behind.Mode(), entries)
	}
	if changed, err := replace(file, []byte("new"), Attributes{Mode: 0o400}, 0o600); err != nil || !changed {
		t.Errorf("another mode: %v %v", changed, err)
	}
	if _, err := replace(dir, nil, Attributes{}, 0o600); err == nil {
		t.Error("a directory was replaced")
	}
}

// TestReloadLimit: a command that hangs is ended, with what it has started.
func TestReloadLimit(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	k, _ := c.keeper(Certificate{Dir: c.issue("short"), ReloadShell: "echo waiting; sleep 600 & wait", ReloadLimit: certs.Duration(100 * time.Millisecond)})
	begin := time.Now()
	if err := k.reload(t.Context()); err == nil || !strings.Contains(err.Error(), "timed out after 100ms") || !strings.Contains(err.Error(), "waiting") {
		t.Errorf("%v", err)
	}
	if took := time.Since(begin); took > 30*time.Second {
		t.Errorf("it took %v", took)
	}
}

// TestConfig: a mistake is named, with what would be right.
func TestConfig(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"":                                       "holdfast ca issue",
		"certificate: []":                        "certificate is not known",
		"certificates: [{}]":                     "no dir",
		"certificates: [{dir: a, own: b}]":       "own is not known",
		"certificates: [{dir: a, mode: 640}]":    "", // YAML reads a number as text
		"certificates: [{dir: a, mode: '0644'}]": "world-readable",
		"certificates: [{dir: a, mode: rw}]":     "octal",
		"certificates: [{dir: a, owner: nobody-has-this-name}]":  "unknown user",
		"certificates: [{dir: a, group: nobody-has-this-name}]":  "unknown group",
		"certificates: [{dir: a}, {dir: a/}]":                    "configured for both",
		"certificates: [{dir: a, copy: {cert: x, key: x}}]":      "configured for both",
		"certificates: [{dir: a, reload: [x], reload-shell: x}]": "not both",
		"{metrics: '0.0.0.0:1', certificates: [{dir: a}]}":       "loopback",
		"{metrics: '127.0.0.1:1', certificates: [{dir: a}]}":     "",
		"certificates: [{dir: a, renew-before: -1h}]":            "negative",
		"certificates: [{dir: a, renew-before: soon}]":           "renew-before: expected a duration",
	} {
		_, err := ReadConfig([]byte(text))
		if want == "" && err != nil || want != "" && (err == nil || !strings.Contains(err.Error(), want) || !errors.Is(err, ErrConfig)) {
			t.Errorf("%q: %v, want %q", text, err, want)
		}
	}
}

// TestRunTellsReady: the agent is ready when it has looked at each certificate, also if one of them cannot be read.
func TestRunTellsReady(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	a, err := New(&Config{Certificates: []Certificate{{Dir: c.issue("short")}, {Dir: t.TempDir()}}}, c.env(), slog.New(slog.NewTextHandler(io.Discard, nil)))
	check(t, err)
	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	defer stop()
	ready := false
	a.Run(ctx, func() { ready = true; stop() })
	if !ready {
		t.Error("never ready")
	}
}

// FuzzStore reads any files in the place of a certificate, its key and its origin.
func FuzzStore(f *testing.F) {
	f.Add([]byte("authority: web\nmembers: [a:1]\nroots: [aa]\n"), []byte("x"))
	f.Add([]byte("{}"), pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: []byte{0x30, 0}}))
	f.Fuzz(func(t *testing.T, origin, text []byte) {
		name := filepath.Join(t.TempDir(), OriginFile)
		check(t, os.WriteFile(name, origin, 0o600))
		if o, err := ReadOrigin(name); err == nil && (o.Authority == "" || len(o.Members) == 0) {
			t.Errorf("%q is an origin: %+v", origin, o)
		}
		if h, err := parse(text, text); err == nil && (h.key == nil || len(h.chain) == 0) {
			t.Errorf("%q has no key or no certificate", text)
		}
		if c, err := ReadConfig(text); err == nil && len(c.Certificates) == 0 {
			t.Errorf("%q has no certificate", text)
		}
	})
}

// Package publicport serves the public port of one member in a test, with an adjustable clock.
//
// The member runs in the test's process and listens only on loopback. The tests of host programs
// use it to issue, renew and revoke certificates without waiting for time to pass.
package publicport

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/adminapi"
	"holdfast.dev/holdfast/internal/testutil/fuzztest/onemember"
)

type plainSecrets struct{}

func (plainSecrets) Seal(_, _ string, secret []byte) ([]byte, error) { return secret, nil }

func (plainSecrets) Open(_, _ string, sealed []byte) ([]byte, error) { return sealed, nil }

// Cluster is a member with the CAs "web" and "short", and a clock that it shares with the host.
type Cluster struct {
	T    *testing.T
	CA   *authority.Authority
	now  atomic.Int64 // seconds
	Away atomic.Bool  // the port aborts every request
	port *httptest.Server
}

// Now returns the time of the shared clock.
func (c *Cluster) Now() time.Time { return time.Unix(c.now.Load(), 0) }

// Advance moves the clock forward.
func (c *Cluster) Advance(d time.Duration) { c.now.Add(int64(d / time.Second)) }

// Env returns the environment of a host.
func (c *Cluster) Env() authn.Env { return authn.Env{Now: c.Now, Rand: rand.Reader} }

// Start starts a Cluster, which stops with the test.
func Start(t *testing.T) *Cluster {
	t.Helper()
	c := &Cluster{T: t}
	c.now.Store(onemember.Now().Unix())
	core, log := onemember.Start(t), slog.New(slog.DiscardHandler)
	c.CA = authority.New(authority.Options{
		Core: core, Secrets: plainSecrets{}, System: policy.NewSystem("authority"), Cluster: onemember.Cluster, Member: onemember.Member,
		Now: c.Now, Rand: rand.Reader, Log: log, Secret: func() []byte { return make([]byte, 32) },
		Endpoints: func() []string { return nil }, AllEndpoints: func() []string { return []string{c.port.Listener.Addr().String()} },
	})
	src := certs.Source{Now: c.Now(), Rand: rand.Reader}
	first, err := authority.NewBootstrap(src, onemember.Cluster)
	check(t, err)
	check(t, errors.Join(c.CA.ClusterIssuers.Establish(t.Context(), first), c.CA.ClusterIssuers.Load(t.Context())))
	for name, life := range map[string]time.Duration{"web": 90 * 24 * time.Hour, "short": time.Hour} {
		p := certs.DefaultPolicy()
		p.Life = certs.Duration(life)
		_, err = c.CA.Lifecycle.Create(t.Context(), Admin(), authority.CreateRequest{Name: name, Mode: pkitypes.ModeSelfSigned, Policy: &p})
		check(t, err)
	}
	h := adminapi.New(adminapi.Options{
		Authority: c.CA, Core: core, Member: onemember.Member, Now: c.Now, Log: log, Principal: func(context.Context) policy.Principal { return policy.Principal{} },
	}).PublicHandler()
	key, err := certs.GenerateKey(rand.Reader)
	check(t, err)
	issuer := first.Issuer(policy.RoleMember)
	leaf, err := certs.Issue(src, issuer, certs.Request{Profile: certs.ServerProfile, CommonName: "m", Hosts: []string{"127.0.0.1"}, Key: key.Public(), Life: 3 * 365 * 24 * time.Hour})
	check(t, err)
	c.port = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if c.Away.Load() {
			panic(http.ErrAbortHandler)
		}
		h.ServeHTTP(w, r)
	}))
	c.port.TLS = &tls.Config{MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{{Certificate: [][]byte{leaf.Raw, issuer.Certificate.Raw, first.Root.Raw}, PrivateKey: key}}}
	c.port.StartTLS()
	t.Cleanup(c.port.Close)
	return c
}

// Admin returns the principal of an admin.
func Admin() policy.Principal {
	return policy.NewHolder("ann", policy.Certificate{Issuer: "aa", Serial: "01"}, policy.RoleAdmin, true)
}

// Issue writes a directory as `holdfast cert issue` does.
func (c *Cluster) Issue(name string) string {
	c.T.Helper()
	dir := c.T.TempDir()
	key, err := certs.GenerateKey(rand.Reader)
	check(c.T, err)
	csr, err := certs.NewLeafRequest(certs.Source{Now: c.Now(), Rand: rand.Reader}, key, certs.DN{{Name: "commonName", Value: "a.example"}}, []string{"a.example"})
	check(c.T, err)
	s, err := c.CA.Signing.Sign(c.T.Context(), Admin(), authority.SignRequest{Authority: name, Profile: "server", CSR: csr})
	check(c.T, err)
	keyText, err := certs.EncodeKey(key)
	check(c.T, err)
	origin, err := c.CA.Describer.Origin(s.Named).Text()
	check(c.T, err)
	anchors, err := c.CA.Directory.Anchors(c.T.Context(), s.Named)
	check(c.T, err)
	for name, data := range map[string][]byte{"key.pem": keyText, "cert.pem": certs.EncodeCertificates(s.Chain...), "ca.pem": certs.EncodeCertificates(anchors...), "renew.yaml": origin} {
		check(c.T, os.WriteFile(filepath.Join(dir, name), data, 0o600))
	}
	return dir
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

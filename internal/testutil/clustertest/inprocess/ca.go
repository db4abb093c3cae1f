package inprocess

import (
	"context"
	"crypto"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// CAClient sends administrative requests about named authorities with one certificate.
type CAClient struct {
	Member *Member
	TLS    *tls.Config
}

// CAs returns a CAClient that uses the member's client context.
func (m *Member) CAs() CAClient { return CAClient{Member: m, TLS: m.ClientTLS()} }

// Do sends a request to a path below ca/authorities. It returns the status, and the reason and
// hint of an error.
func (c CAClient) Do(method, path string, body any) (int, string) {
	c.Member.T.Helper()
	status, answer := c.Member.Request(c.TLS, method, c.Member.AdminURL("ca/authorities"+path), JSON(c.Member.T, body))
	if status != http.StatusOK {
		var p struct{ Error, Hint string }
		testkit.Check(c.Member.T, json.Unmarshal(answer, &p))
		return status, p.Error + ": " + p.Hint
	}
	return status, ""
}

// Send implements api.Caller for all routes of the client port.
func (c CAClient) Send(_ context.Context, q api.Request) error {
	m := c.Member
	status, data := m.Request(c.TLS, q.Route.Method, m.Config.Listen.Client[0].String()+q.Target, JSON(m.T, q.Body))
	if status != http.StatusOK {
		return admintypes.DecodeFault(status, data)
	}
	if raw, ok := q.Into.(*api.Raw); ok {
		*raw = data
		return nil
	}
	return json.Unmarshal(data, q.Into)
}

// Refused checks that a request fails with this status, and that the error contains each of wants.
func (c CAClient) Refused(code int, path string, body any, wants ...string) {
	c.Member.T.Helper()
	got, text := c.Do(http.MethodPost, path, body)
	if got != code {
		c.Member.T.Errorf("%s %+v: %d %s, want %d", path, body, got, text, code)
	}
	for _, want := range wants {
		if !strings.Contains(text, want) {
			c.Member.T.Errorf("%s %+v: %q does not say %q", path, body, text, want)
		}
	}
}

// SigningRequest returns a new key and its PEM-encoded CSR.
func SigningRequest(t testing.TB, name string, hosts ...string) (string, crypto.Signer) {
	t.Helper()
	key, err := certs.GenerateKey(rand.Reader)
	testkit.Check(t, err)
	der, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{Subject: pkix.Name{CommonName: name}, DNSNames: hosts}, key)
	testkit.Check(t, err)
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: der})), key
}

// Certified gets a certificate for a new key from a CA, and returns a TLS configuration with it.
func (c CAClient) Certified(authority, profile, name string, hosts ...string) (*tls.Config, *x509.Certificate) {
	c.Member.T.Helper()
	csr, key := SigningRequest(c.Member.T, name, hosts...)
	a := Call(c.Member.T, c, api.Sign.At(authority), admintypes.SignBody{Profile: profile, CSR: csr})
	chain, err := certs.ParseCertificates([]byte(a.Certificate))
	testkit.Check(c.Member.T, err)
	return c.Member.TLSWith(authn.Pair{Chain: chain, Key: key}), chain[0]
}

// Grant creates a grant of a CA. By default, the grant is valid for one day.
func (c CAClient) Grant(name string, b admintypes.GrantBody) pkitypes.GrantAnswer {
	c.Member.T.Helper()
	var g pkitypes.GrantAnswer
	if b.Life == 0 {
		b.Life = certs.Duration(24 * time.Hour)
	}
	g = Call(c.Member.T, c, api.CreateGrant.At(name), b)
	return g
}

// CRL reads an authority's revocation list from the public port, without a certificate.
func (m *Member) CRL(name string) (*x509.RevocationList, []byte) {
	m.T.Helper()
	conf := &tls.Config{InsecureSkipVerify: true} // the list is signed
	status, data := m.Request(conf, http.MethodGet, m.Config.Listen.Public[0].String()+"/v1/crl/"+name+".crl", "")
	if status != http.StatusOK {
		return nil, data
	}
	list, err := x509.ParseRevocationList(data)
	testkit.Check(m.T, err)
	return list, data
}

// RotateCA replaces the cluster's CA, and waits until the previous one is no longer trusted.
func (m *Member) RotateCA(generation int) {
	m.T.Helper()
	if code, data := m.AdminAnswer(http.MethodPost, "ca/rotation", `{"step":"stage"}`); code != http.StatusOK {
		m.T.Fatalf("%d: %s", code, data)
	}
	testkit.Eventually(m.T, "the rotation has finished", func() error {
		r, _ := api.ClusterRotation.Call(m.T.Context(), m, api.RotationQuery{})
		if r.Phase != pkitypes.Idle || r.Generation != generation {
			return fmt.Errorf("got %+v, want generation %d", r, generation)
		}
		return nil
	})
}

package est

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/base64"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
	"holdfast.dev/holdfast/internal/testutil/fuzztest/onemember"
)

type plainSecrets struct{}

func (plainSecrets) Seal(_, _ string, secret []byte) ([]byte, error) { return bytes.Clone(secret), nil }
func (plainSecrets) Open(_, _ string, sealed []byte) ([]byte, error) { return bytes.Clone(sealed), nil }

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newServer returns a server of the authority web, and a token for it.
func newServer(t testing.TB) (*Server, string) {
	t.Helper()
	return newAuditedServer(t, nil)
}

// newAuditedServer is like newServer, but passes refusals to a function.
func newAuditedServer(t testing.TB, refused func(authority.PublicRefusal)) (*Server, string) {
	t.Helper()
	log, nowhere := slog.New(slog.DiscardHandler), func() []string { return nil }
	own := authority.New(authority.Options{
		Core: onemember.Start(t), Secrets: plainSecrets{}, System: policy.NewSystem("holdfast"), Cluster: onemember.Cluster, Member: onemember.Member, Now: onemember.Now,
		Rand: rand.Reader, Log: log, Secret: func() []byte { return make([]byte, 32) }, Endpoints: nowhere, AllEndpoints: nowhere, Refused: refused,
	})
	first, err := authority.NewBootstrap(certs.Source{Now: onemember.Now(), Rand: rand.Reader}, onemember.Cluster)
	check(t, err)
	check(t, errors.Join(own.ClusterIssuers.Establish(t.Context(), first), own.ClusterIssuers.Load(t.Context())))
	admin := policy.NewHolder("admin", policy.Certificate{Issuer: "aa", Serial: "01"}, policy.RoleAdmin, true)
	_, err = own.Lifecycle.Create(t.Context(), admin, authority.CreateRequest{Name: "web", Mode: pkitypes.ModeSelfSigned})
	check(t, errors.Join(err, own.EST.ChangeEST(t.Context(), admin, "web", pkitypes.ESTSettings{On: true, Profile: "client"})))
	_, token, err := own.Grants.Grant(t.Context(), admin, authority.GrantRequest{Authority: "web", To: "device", Life: time.Hour})
	check(t, err)
	return New(own, log), token.Text()
}

// bound returns a request for the common name device with a challenge password, in base64. x509 cannot write that attribute.
func bound(t testing.TB, password string) string {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	check(t, err)
	spki, err := x509.MarshalPKIXPublicKey(key.Public())
	check(t, err)
	subject, err := asn1.Marshal(pkix.Name{CommonName: "device"}.ToRDNSequence())
	check(t, err)
	attribute, err := asn1.Marshal(struct {
		Type   asn1.ObjectIdentifier
		Values []string `asn1:"set"`
	}{asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 9, 7}, []string{password}})
	check(t, err)
	info, err := asn1.Marshal(requestInfo{Subject: asn1.RawValue{FullBytes: subject}, Key: asn1.RawValue{FullBytes: spki}, Attributes: []asn1.RawValue{{FullBytes: attribute}}})
	check(t, err)
	sum := sha256.Sum256(info)
	signature, err := ecdsa.SignASN1(rand.Reader, key, sum[:])
	check(t, err)
	der, err := asn1.Marshal(struct {
		Info      asn1.RawValue
		Algorithm pkix.AlgorithmIdentifier
		Signature asn1.BitString
	}{asn1.RawValue{FullBytes: info}, pkix.AlgorithmIdentifier{Algorithm: asn1.ObjectIdentifier{1, 2, 840, 10045, 4, 3, 2}}, asn1.BitString{Bytes: signature, BitLength: 8 * len(signature)}})
	check(t, err)
	return base64.StdEncoding.EncodeToString(der)
}

// TestBinding: a request that is bound to a connection counts on that one only.
func TestBinding(t *testing.T) {
	t.Parallel()
	s, token := newServer(t)
	web := httptest.NewTLSServer(s)
	t.Cleanup(web.Close)
	for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
		var other string
		for _, good := range []bool{true, false} { // the second connection sends what belongs to the first
			c, err := tls.Dial("tcp", web.Listener.Addr().String(), &tls.Config{InsecureSkipVerify: true, MaxVersion: version})
			check(t, err)
			cs := c.ConnectionState()
			binding := cs.TLSUnique
			if version == tls.VersionTLS13 {
				binding, err = cs.ExportKeyingMaterial("EXPORTER-Channel-Binding", nil, 32)
				check(t, err)
			}
			text, want := base64.StdEncoding.EncodeToString(binding), http.StatusOK
			if !good {
				text, want = other, http.StatusForbidden
			}
			other = text
			transport := &http.Transport{DisableKeepAlives: true, DialTLSContext: func(context.Context, string, string) (net.Conn, error) { return c, nil }}
			r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, web.URL+Prefix+"web/simpleenroll", strings.NewReader(bound(t, text)))
			check(t, err)
			r.Header.Set("Content-Type", typeRequest)
			r.SetBasicAuth("", token)
			resp, err := transport.RoundTrip(r)
			check(t, err)
			check(t, resp.Body.Close())
			if resp.StatusCode != want {
				t.Errorf("TLS %x, its own connection %v: %s", version, good, resp.Status)
			}
		}
	}
}

// TestRefusalsAudited: a refusal is one audit event that names the credential, but not its secret.
func TestRefusalsAudited(t *testing.T) {
	t.Parallel()
	var events []authority.PublicRefusal
	s, token := newAuditedServer(t, func(r authority.PublicRefusal) { events = append(events, r) })
	_, foreign := newServer(t)
	basic := func(password string) string {
		return "Basic " + base64.StdEncoding.EncodeToString([]byte(":"+password))
	}
	for _, c := range []struct {
		name, path, header string
		events             int
		proven             bool
	}{
		{"no token", "web/simpleenroll", basic("hunter2"), 1, false},
		{"another scheme", "web/simpleenroll", "Bearer hunter2", 1, false},
		{"a token of another cluster", "web/simplereenroll", basic(foreign), 1, false},
		{"a token for another CA", "other/simpleenroll", basic(token), 1, true},
		{"the challenge for a password", "web/simpleenroll", "", 0, false},
		{"accepted", "web/simpleenroll", basic(token), 0, false},
	} {
		events = nil
		r := httptest.NewRequestWithContext(authority.WithPublicRequest(t.Context()), http.MethodPost, Prefix+c.path, strings.NewReader(bound(t, "")))
		r.Header.Set("Content-Type", typeRequest)
		r.Header.Set("Authorization", c.header)
		w := httptest.NewRecorder()
		if s.ServeHTTP(w, r); len(events) != c.events || (w.Code == http.StatusOK) != (c.name == "accepted") {
			t.Errorf("%s: %d %s, %+v", c.name, w.Code, w.Body, events)
		}
		for _, e := range events {
			if all := e.Credential + e.Reason; e.Proven != c.proven || strings.Contains(all, "hunter2") || strings.Contains(all, token) || strings.Contains(all, foreign) {
				t.Errorf("%s: %+v", c.name, e)
			}
		}
	}
}

// FuzzEnrol sends any request of somebody who has a token. It is refused with a reason, and is no internal error.
func FuzzEnrol(f *testing.F) {
	s, token := newServer(f)
	f.Add("web/simpleenroll", bound(f, ""), token)
	f.Add("simpleenroll", bound(f, "secret"), token)
	f.Add("web/simplereenroll", "MAA=", "")
	f.Add("cacerts", "", "")
	f.Add("web/csrattrs", "", "HFR1-")
	f.Fuzz(func(t *testing.T, path, body, password string) {
		fuzztest.Limit(t, len(path)+len(body)+len(password))
		method := http.MethodPost
		if body == "" {
			method = http.MethodGet
		}
		r := httptest.NewRequestWithContext(t.Context(), method, Prefix, strings.NewReader(body))
		r.URL.Path += path
		r.Header.Set("Content-Type", typeRequest)
		if password != "" {
			r.SetBasicAuth("", password)
		}
		w := httptest.NewRecorder()
		s.ServeHTTP(w, r)
		if w.Code >= http.StatusInternalServerError || w.Code == http.StatusOK && method == http.MethodPost && password != token {
			t.Fatalf("%s %q: %d %s", path, body, w.Code, w.Body)
		}
	})
}

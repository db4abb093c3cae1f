package pkiapi

import (
	"bytes"
	"context"
	"crypto"
	"crypto/rand"
	"crypto/x509"
	"encoding/asn1"
	"encoding/base64"
	"errors"
	"log/slog"
	"math/big"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/crypto/ocsp"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
	"holdfast.dev/holdfast/internal/testutil/fuzztest/onemember"
)

type plainSecrets struct{}

func (plainSecrets) Seal(_, _ string, secret []byte) ([]byte, error) { return secret, nil }
func (plainSecrets) Open(_, _ string, sealed []byte) ([]byte, error) { return sealed, nil }

// house is an API over a cluster with the authority web, and a certificate that it has issued.
type house struct {
	t     testing.TB
	api   *API
	own   *authority.Authority
	admin policy.Principal
	ahead atomic.Int64 // of the clock
	web   *x509.Certificate
	leaf  *x509.Certificate
}

func (h *house) now() time.Time { return onemember.Now().Add(time.Duration(h.ahead.Load())) }

func newHouse(t testing.TB) *house {
	t.Helper()
	h := &house{t: t, admin: policy.NewHolder("admin", policy.Certificate{Issuer: "aa", Serial: "01"}, policy.RoleAdmin, true)}
	nowhere := func() []string { return nil }
	h.own = authority.New(authority.Options{
		Core: onemember.Start(t), Secrets: plainSecrets{}, System: policy.NewSystem("authority"), Cluster: onemember.Cluster, Member: onemember.Member,
		Now: h.now, Rand: rand.Reader, Log: slog.New(slog.DiscardHandler), Secret: func() []byte { return make([]byte, 32) }, Endpoints: nowhere, AllEndpoints: nowhere,
	})
	first, err := authority.NewBootstrap(certs.Source{Now: h.now(), Rand: rand.Reader}, onemember.Cluster)
	check(t, err)
	check(t, errors.Join(h.own.ClusterIssuers.Establish(t.Context(), first), h.own.ClusterIssuers.Load(t.Context())))
	n, err := h.own.Lifecycle.Create(t.Context(), h.admin, authority.CreateRequest{
		Name: "web", Mode: pkitypes.ModeSelfSigned, IssuerURLs: []string{"http://pki.example/ca/web.crt"}, OCSPURLs: []string{"http://pki.example/ocsp"},
	})
	check(t, err)
	h.web, h.leaf = n.Certificate(), h.issue("x.example")
	h.api = New(Options{Authority: h.own, Now: h.now, Log: slog.New(slog.DiscardHandler), SendCRL: func(w http.ResponseWriter, _ *http.Request, name string) {
		w.Write([]byte("the list of " + name))
	}})
	return h
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (h *house) issue(host string) *x509.Certificate {
	h.t.Helper()
	key, err := certs.GenerateKey(rand.Reader)
	check(h.t, err)
	csr, err := certs.NewLeafRequest(certs.Source{Now: h.now(), Rand: rand.Reader}, key, certs.DN{{Name: "commonName", Value: host}}, []string{host})
	check(h.t, err)
	out, err := h.own.Signing.Sign(context.Background(), h.admin, authority.SignRequest{Authority: "web", Profile: "server", CSR: csr})
	check(h.t, err)
	return out.Chain[0]
}

func (h *house) send(method, path string, body []byte) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	h.api.ServeHTTP(w, httptest.NewRequestWithContext(context.Background(), method, path, bytes.NewReader(body)))
	return w
}

// ask returns the verified answer about a certificate.
func (h *house) ask(cert *x509.Certificate, hash crypto.Hash) (*ocsp.Response, []byte) {
	h.t.Helper()
	request, err := ocsp.CreateRequest(cert, h.web, &ocsp.RequestOptions{Hash: hash})
	check(h.t, err)
	w := h.send(http.MethodPost, "/ocsp", request)
	der := w.Body.Bytes()
	r, err := ocsp.ParseResponseForCert(der, cert, h.web)
	check(h.t, err)
	// The same by GET, with the path as clients write it: escaped in full, or not at all.
	plain := base64.StdEncoding.EncodeToString(request)
	for _, text := range []string{url.QueryEscape(plain), strings.ReplaceAll(plain, "+", "%2B"), plain} {
		if w := h.send(http.MethodGet, "/ocsp/"+text, nil); w.Code != http.StatusOK || r.Status != ocsp.Unknown && !bytes.Equal(w.Body.Bytes(), der) {
			h.t.Errorf("GET %s: %d, another answer than by POST", text, w.Code)
		}
	}
	return r, der
}

// TestStatus: an answer is good, revoked or unknown, is made once, and never outlives a revocation.
func TestStatus(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	if len(h.leaf.OCSPServer) != 1 || len(h.leaf.IssuingCertificateURL) != 1 {
		t.Errorf("the certificate names %v and %v", h.leaf.OCSPServer, h.leaf.IssuingCertificateURL)
	}
	r, first := h.ask(h.leaf, crypto.SHA1)
	if r.Status != ocsp.Good || !r.ThisUpdate.Before(h.now().Add(-50*time.Minute)) || !r.NextUpdate.After(h.now().Add(23*time.Hour)) {
		t.Errorf("%+v", r)
	}
	if r.Certificate == nil || !r.Certificate.Equal(h.web) {
		t.Error("the answer lacks the certificate of a self-signed authority, without which nginx does not staple it")
	}
	if r, _ := h.ask(h.leaf, crypto.SHA256); r.Status != ocsp.Good || r.IssuerHash != crypto.SHA256 {
		t.Errorf("asked with SHA-256: %+v", r)
	}
	if _, again := h.ask(h.leaf, crypto.SHA1); !bytes.Equal(first, again) {
		t.Error("an answer that is still good is signed again")
	}
	h.ahead.Store(int64(13 * time.Hour))
	r, later := h.ask(h.leaf, crypto.SHA1)
	if bytes.Equal(first, later) || !r.NextUpdate.After(h.now().Add(23*time.Hour)) {
		t.Error("an answer is not renewed after half of its life")
	}
	young, err := h.own.Lifecycle.Create(t.Context(), h.admin, authority.CreateRequest{Name: "young", Mode: pkitypes.ModeInternal})
	check(t, err)
	request, err := ocsp.CreateRequest(h.leaf, young.Certificate(), nil)
	check(t, err)
	if w := h.send(http.MethodPost, "/ocsp", request); bytes.Equal(w.Body.Bytes(), ocsp.UnauthorizedErrorResponse) {
		t.Error("an authority that was created a moment ago is unknown")
	}
	foreign := *h.leaf
	foreign.SerialNumber = big.NewInt(77)
	if r, _ := h.ask(&foreign, crypto.SHA1); r.Status != ocsp.Unknown {
		t.Errorf("a serial number that was never issued is %d", r.Status)
	}
	if len(h.api.answers) != 2 {
		t.Errorf("%d answers are kept: unknown ones must not be", len(h.api.answers))
	}
	_, err = h.own.Revoker.Revoke(t.Context(), h.admin, authority.RevokeRequest{Authority: "web", Certificate: h.leaf, Reason: "keyCompromise"})
	check(t, err)
	if r, _ := h.ask(h.leaf, crypto.SHA1); r.Status != ocsp.Revoked || r.RevocationReason != ocsp.KeyCompromise || r.RevokedAt.IsZero() {
		t.Errorf("after the revocation: %+v", r)
	}
}

// TestRefusals: what is no question about one certificate of ours gets OCSP's own errors, and other paths nothing.
func TestRefusals(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	one, err := ocsp.CreateRequest(h.leaf, h.web, nil)
	check(t, err)
	stranger, err := ocsp.CreateRequest(h.leaf, h.leaf, nil) // names the leaf as the issuer
	check(t, err)
	for _, c := range []struct {
		name string
		body []byte
		want []byte
	}{
		{"nothing", nil, ocsp.MalformedRequestErrorResponse},
		{"text", []byte("hello"), ocsp.MalformedRequestErrorResponse},
		{"more behind it", append(bytes.Clone(one), 0), ocsp.MalformedRequestErrorResponse},
		{"too long", make([]byte, maxRequest+1), ocsp.MalformedRequestErrorResponse},
		{"two certificates", twice(t, one), ocsp.MalformedRequestErrorResponse},
		{"another issuer", stranger, ocsp.UnauthorizedErrorResponse},
	} {
		if w := h.send(http.MethodPost, "/ocsp", c.body); !bytes.Equal(w.Body.Bytes(), c.want) || w.Header().Get("Cache-Control") != "no-store" {
			t.Errorf("%s: %x %v", c.name, w.Body.Bytes(), w.Header())
		}
	}
	for _, c := range []struct {
		method, path string
		want         int
	}{
		{"GET", "/", 404}, {"GET", "/v1/root", 404}, {"GET", "/v1/join", 404}, {"GET", "/holdfast/v1/status", 404}, {"GET", "/crl/web", 404}, {"GET", "/ca/none.crt", 404},
		{"GET", "/ca/../crl/web.crt", 404}, {"POST", "/crl/web.crl", 405}, {"DELETE", "/ocsp", 405}, {"PUT", "/ca/web.crt", 405}, {"GET", "/crl/web.crl", 200}, {"HEAD", "/ca/web.crt", 200},
	} {
		if w := h.send(c.method, c.path, nil); w.Code != c.want {
			t.Errorf("%s %s: %d, want %d", c.method, c.path, w.Code, c.want)
		}
	}
	if w := h.send(http.MethodGet, "/ca/web.crt", nil); !bytes.Equal(w.Body.Bytes(), h.web.Raw) || w.Header().Get("Content-Type") != "application/pkix-cert" {
		t.Errorf("the authority's certificate: %v", w.Header())
	}
}

// twice returns a request with its certificate two times.
func twice(t *testing.T, request []byte) []byte {
	t.Helper()
	one := asn1.RawValue{FullBytes: request[6:]} // behind the headers of OCSPRequest, TBSRequest and requestList
	der, err := asn1.Marshal([][][]asn1.RawValue{{{one, one}}})
	check(t, err)
	return der
}

// FuzzStatus sends any request. The answer is one of OCSP's, and only the authority's own certificates are good.
func FuzzStatus(f *testing.F) {
	h := newHouse(f)
	one, err := ocsp.CreateRequest(h.leaf, h.web, nil)
	check(f, err)
	f.Add(one, false)
	f.Add(one, true)
	f.Add([]byte{0x30, 0}, false)
	f.Fuzz(func(t *testing.T, der []byte, get bool) {
		fuzztest.Limit(t, len(der))
		method, path, body := http.MethodPost, "/ocsp", der
		if get {
			method, path, body = http.MethodGet, "/ocsp/"+url.PathEscape(base64.StdEncoding.EncodeToString(der)), nil
		}
		w := h.send(method, path, body)
		if w.Code != http.StatusOK {
			t.Fatalf("%d %s", w.Code, w.Body)
		}
		r, err := ocsp.ParseResponse(w.Body.Bytes(), h.web)
		var refused ocsp.ResponseError
		if err != nil && !errors.As(err, &refused) || refused.Status == ocsp.InternalError {
			t.Fatalf("%x: %v", der, err)
		}
		if err == nil && r.Status != ocsp.Unknown && r.SerialNumber.Cmp(h.leaf.SerialNumber) != 0 {
			t.Fatalf("%x is said to be issued", r.SerialNumber)
		}
	})
}

// BenchmarkStatus measures answers a second: one that is kept, and one that has to be signed.
func BenchmarkStatus(b *testing.B) {
	h := newHouse(b)
	other := *h.leaf
	other.SerialNumber = big.NewInt(77)
	for name, cert := range map[string]*x509.Certificate{"kept": h.leaf, "signed": &other} {
		request, err := ocsp.CreateRequest(cert, h.web, nil)
		check(b, err)
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				if w := h.send(http.MethodPost, "/ocsp", request); w.Body.Len() < 100 {
					b.Fatal(w.Body)
				}
			}
		})
	}
}

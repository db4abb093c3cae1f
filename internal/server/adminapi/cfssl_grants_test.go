package adminapi

import (
	"crypto/hmac"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
	"holdfast.dev/holdfast/internal/testutil/fuzztest/onemember"
)

// cfsslClient has a grant of web for servers below .example.
type cfsslClient struct {
	h            http.Handler
	id, key, csr string
}

func newCFSSLClient(t testing.TB, a *API, csr string) cfsslClient {
	t.Helper()
	w := post(a.AdminHandler(api.Server), admintypes.AdminPrefix+"ca/authorities/web/grants", `{"to":"x","cfssl":true,"life":"1d","limits":{"profiles":["server"],"hosts":["*.example"]}}`)
	var g pkitypes.GrantAnswer
	if err := json.Unmarshal(w.Body.Bytes(), &g); err != nil || len(g.Key) != 64 || g.Token != "" {
		t.Fatalf("%s (%v)", w.Body, err)
	}
	return cfsslClient{a.PublicHandler(), g.ID, g.Key, csr}
}

func (c cfsslClient) send(what, body string) *httptest.ResponseRecorder {
	w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, cfsslPrefix+what, strings.NewReader(body))
	if c.key != "" {
		r.Header.Set("Authorization", "Bearer "+c.key)
	}
	c.h.ServeHTTP(w, r)
	return w
}

// sign sends a request with more fields. The certificate is nil if it is refused.
func (c cfsslClient) sign(t testing.TB, more string) (*x509.Certificate, int) {
	t.Helper()
	key, err := hex.DecodeString(c.key)
	if err != nil {
		t.Fatal(err)
	}
	request, mac, text := fmt.Appendf(nil, `{"certificate_request":%q%s}`, c.csr, more), hmac.New(sha256.New, key), base64.StdEncoding.EncodeToString
	mac.Write(request)
	w := c.send("authsign", fmt.Sprintf(`{"token":%q,"request":%q}`, text(mac.Sum(nil)), text(request)))
	var answer struct{ Result struct{ Certificate string } }
	if err := json.Unmarshal(w.Body.Bytes(), &answer); err != nil || w.Code >= 500 {
		t.Fatalf("%s: %d %s", more, w.Code, w.Body)
	}
	if answer.Result.Certificate == "" {
		return nil, w.Code
	}
	certificates, err := certs.ParseCertificates([]byte(answer.Result.Certificate))
	if err != nil {
		t.Fatal(err)
	}
	return certificates[0], w.Code
}

// TestCFSSLGrant: a key gets what its grant allows while that lasts, and revokes only what it got.
func TestCFSSLGrant(t *testing.T) {
	t.Parallel()
	now := onemember.Now()
	a, csr := fuzzAPI(t, func() time.Time { return now })
	c, other := newCFSSLClient(t, a, csr), newCFSSLClient(t, a, csr)
	for _, more := range []string{
		`"hosts":["bank.com"]`, `"profile":"client"`, `"label":"admin"`, `"serial":1`, `"subject":{"CN":"root"}`, `"subject":{"names":[{"O":"system:masters"}]}`,
		`"extensions":[{}]`, `"crl_override":"http://x"`, `"NotAfter":"2001-01-01T00:00:00Z"`, `"NotAfter":"2999-01-01T00:00:00Z"`,
	} {
		if cert, _ := c.sign(t, ","+more); cert != nil {
			t.Errorf("%s is signed", more)
		}
	}
	cert, code := c.sign(t, `,"hosts":["y.example"],"label":"web","subject":{"CN":"y.example"}`)
	if cert == nil || cert.Subject.CommonName != "y.example" || cert.VerifyHostname("y.example") != nil {
		t.Fatalf("%d: %+v", code, cert)
	}
	revoke := func(c cfsslClient, more string, want int) {
		t.Helper()
		if w := c.send("revoke", fmt.Sprintf(`{"serial":"%d"%s}`, cert.SerialNumber, more)); w.Code != want {
			t.Errorf("revoke%s: %d %s", more, w.Code, w.Body)
		}
	}
	stranger := func(c cfsslClient) {
		t.Helper()
		if _, code := c.sign(t, ""); code != http.StatusUnauthorized {
			t.Errorf("authsign: %d", code)
		}
		revoke(c, "", http.StatusUnauthorized)
	}
	stranger(cfsslClient{c.h, c.id, strings.Repeat("0", 64), csr})
	stranger(cfsslClient{c.h, c.id, "", csr})
	revoke(other, "", http.StatusNotFound)
	revoke(c, `,"authority_key_id":"00"`, http.StatusNotFound)
	revoke(c, `,"reason":"6"`, http.StatusBadRequest)
	revoke(c, fmt.Sprintf(`,"reason":"1","authority_key_id":"%x"`, cert.AuthorityKeyId), http.StatusOK)
	n, err := a.o.Authority.Directory.Lookup(t.Context(), "web")
	if err != nil {
		t.Fatal(err)
	}
	if s, err := a.o.Authority.Responder.Status(t.Context(), n, cert.SerialNumber); err != nil || s.Reason != 1 {
		t.Errorf("%+v, %v", s, err)
	}
	post(a.AdminHandler(api.Server), admintypes.AdminPrefix+"ca/grants/"+c.id+"/revoke", "{}")
	stranger(c)
	now = now.Add(25 * time.Hour)
	stranger(other)
	for range 100 { // those two do not count
		newCFSSLClient(t, a, csr)
	}
	if w := post(a.AdminHandler(api.Server), admintypes.AdminPrefix+"ca/authorities/web/grants", `{"to":"x","cfssl":true,"life":"1d"}`); w.Code != http.StatusConflict {
		t.Errorf("one key too many: %d", w.Code)
	}
}

// FuzzCFSSLGrant sends any requests with the key of a grant.
func FuzzCFSSLGrant(f *testing.F) {
	a, csr := fuzzAPI(f, onemember.Now)
	c := newCFSSLClient(f, a, csr)
	f.Add(`"hosts":["a.example"],"subject":{"CN":"x","names":[{}]}`)
	f.Add(`"serial":"7","authority_key_id":"A:0B","reason":"superseded"`)
	f.Fuzz(func(t *testing.T, fields string) {
		fuzztest.Limit(t, len(fields))
		if cert, _ := c.sign(t, ","+fields); cert != nil && (cert.IsCA || len(cert.Subject.Names) > 1 || len(cert.IPAddresses) > 0) {
			t.Errorf("%q gets %+v", fields, cert)
		}
		for _, what := range []string{"authsign", "revoke", "info"} {
			if w := c.send(what, "{"+fields+"}"); w.Code >= 500 || !json.Valid(w.Body.Bytes()) {
				t.Errorf("%s %q: %d %s", what, fields, w.Code, w.Body)
			}
		}
	})
}

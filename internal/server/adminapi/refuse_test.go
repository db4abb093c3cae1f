package adminapi

import (
	"context"
	"crypto/rand"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/testutil/fuzztest/onemember"
)

// door is a handler with the words that stand for keys, requests and tokens in its messages.
type door struct {
	t     *testing.T
	h     http.Handler
	words map[string]string
}

// refuses sends a message, which has to be refused with that status and all parts of that reason.
func (d *door) refuses(what, path, body string, status int, reason ...string) {
	d.t.Helper()
	for word, text := range d.words {
		body = strings.ReplaceAll(body, word, text)
	}
	w := post(d.h, path, body)
	if w.Code != status {
		d.t.Errorf("%s: %d %s, want %d", what, w.Code, w.Body, status)
	}
	for _, part := range reason {
		if !strings.Contains(w.Body.String(), part) {
			d.t.Errorf("%s: %s does not say %q", what, w.Body, part)
		}
	}
}

func jsonText(t *testing.T, text string) string {
	t.Helper()
	b, err := json.Marshal(text)
	if err != nil {
		t.Fatal(err)
	}
	return strings.Trim(string(b), `"`)
}

// tampered changes a bit in the signature of a request.
func tampered(t *testing.T, csr string) string {
	t.Helper()
	block, _ := pem.Decode([]byte(csr))
	block.Bytes[len(block.Bytes)-1] ^= 1
	return string(pem.EncodeToMemory(block))
}

// TestRefusedWithReason: malformed messages are refused at the administration and at the public port, and the answer says why.
func TestRefusedWithReason(t *testing.T) {
	t.Parallel()
	a, csr := fuzzAPI(t, onemember.Now)
	block, _ := pem.Decode([]byte(csr))
	d := &door{t, a.AdminHandler(api.Server), map[string]string{"@CSR@": jsonText(t, csr), "@BROKEN@": jsonText(t, tampered(t, csr)), "@DER@": base64.StdEncoding.EncodeToString(block.Bytes)}}
	web := admintypes.AdminPrefix + "ca/authorities/web"
	for _, c := range []struct {
		what, path, body string
		status           int
		reason           string
	}{
		{"nothing", "/sign", ``, 400, "invalid request body: EOF"},
		{"half a message", "/sign", `{"profile":"server"`, 400, "unexpected EOF"},
		{"a list", "/sign", `[]`, 400, "cannot unmarshal array"},
		{"an unknown field", "/sign", `{"profil":"server","csr":"@CSR@"}`, 400, `unknown field \"profil\"`},
		{"too long", "/sign", `{"csr":"` + strings.Repeat("x", admintypes.MaxBody) + `"}`, 400, "too large"},
		{"no request", "/sign", `{"profile":"server"}`, 400, "no signing request found"},
		{"a request that was changed on its way", "/sign", `{"profile":"server","csr":"@BROKEN@"}`, 403, "the CSR was modified"},
		{"no profile", "/sign", `{"csr":"@CSR@"}`, 403, "--profile"},
		{"another profile", "/sign", `{"csr":"@CSR@","profile":"root"}`, 403, `no profile \"root\"`},
		{"a name that is none", "/sign", `{"csr":"@CSR@","profile":"server","hosts":["a..b"]}`, 400, "a..b"},
		{"a subject that is none", "/sign", `{"csr":"@CSR@","profile":"client","subject":"CN=x"}`, 400, "/CN=name"},
		{"an unknown serial number", "/revoke", `{"serial":"12"}`, 404, "certificate"},
		{"a serial number that is none", "/revoke", `{"serial":"xyz"}`, 400, "xyz"},
		{"a reason that is none", "/revoke", `{"serial":"12","reason":"mood"}`, 400, "mood"},
		{"nothing to revoke", "/revoke", `{}`, 400, "serial"},
		{"a grant without an end", "/grants", `{"to":"ci","limits":{}}`, 400, "the lifetime of a grant must be between"},
		{"a policy without profiles", "/policy", `{"policy":{}}`, 400, "polic"},
	} {
		d.refuses(c.what, web+c.path, c.body, c.status, c.reason)
	}
	d.refuses("an unknown authority", admintypes.AdminPrefix+"ca/authorities/none/sign", `{"csr":"@CSR@","profile":"server"}`, 404, "holdfast ca list")
	d.refuses("an authority with a bad name", admintypes.AdminPrefix+"ca/authorities", `{"name":"a b","mode":"self-signed"}`, 400, "a-z, 0-9")

	d.h = a.PublicHandler()
	d.refuses("a request without a token", api.RequestCertificate.Path, `{"profile":"server","csr":"@CSR@"}`, 403, "token")
	d.refuses("a renewal of nothing", api.Renew.Path, `{}`, 403, "nonce")
	d.refuses("a member without a token", api.Join.Path, `{"name":"n","peerURLs":["https://127.0.0.2:1"],"peerCSR":"@DER@","serveCSR":"@DER@"}`, 403, "token")
	d.refuses("an unknown field at the public port", api.Join.Path, `{"nam":"n"}`, 400, `unknown field \"nam\"`)
}

// TestJoinTokenRefused: a token that ended, was used with another key, or comes with a message that makes no member, adds none.
func TestJoinTokenRefused(t *testing.T) {
	t.Parallel()
	now := onemember.Now()
	a, csr := fuzzAPI(t, func() time.Time { return now })
	block, _ := pem.Decode([]byte(csr))
	token := func() string {
		token, err := a.o.Authority.Joining.CreateToken(t.Context(), a.o.Principal(t.Context()), time.Hour)
		if err != nil {
			t.Fatal(err)
		}
		return token.Text()
	}
	key, err := certs.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	other, err := certs.NewLeafRequest(certs.Source{Now: now, Rand: rand.Reader}, key, certs.DN{{Name: "commonName", Value: "x"}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	d := &door{t, a.PublicHandler(), map[string]string{"@TOKEN@": token(), "@DER@": base64.StdEncoding.EncodeToString(block.Bytes), "@OTHER@": base64.StdEncoding.EncodeToString(other)}}
	good := `{"token":"@TOKEN@","name":"n","peerURLs":["https://127.0.0.2:1"],"hosts":["n.example"],"peerCSR":"@DER@","serveCSR":"@DER@"}`
	d.refuses("no key", api.Join.Path, strings.ReplaceAll(good, "@DER@", ""), 400, "request")
	d.refuses("no name", api.Join.Path, strings.Replace(good, `"n"`, `""`, 1), 400, "needs a name")
	d.refuses("plain HTTP", api.Join.Path, strings.Replace(good, "https:", "http:", 1), 400, "expected https://HOST:PORT")
	d.refuses("a cut token", api.Join.Path, strings.Replace(good, "@TOKEN@", d.words["@TOKEN@"][:20], 1), 403, "token")
	now = now.Add(time.Hour + time.Second)
	d.refuses("an ended token, or a member whose clock is ahead", api.Join.Path, good, 403, "token")
	now = now.Add(-time.Minute)
	for word, text := range d.words {
		good = strings.ReplaceAll(good, word, text)
	}
	for range 2 { // its answer can get lost
		if w := post(d.h, api.Join.Path, good); w.Code != http.StatusOK {
			t.Fatalf("%d %s", w.Code, w.Body)
		}
	}
	d.refuses("a used token with another key", api.Join.Path, strings.ReplaceAll(good, d.words["@DER@"], "@OTHER@"), 403, "token")
	members, err := a.o.Core.Membership.Members(t.Context(), a.o.Principal(t.Context()), true)
	if err != nil || len(members) != 2 {
		t.Errorf("%d members, %v", len(members), err)
	}
}

// TestCFSSLRefused: only a manager of the same swarm gets a certificate, for a whole request, and the same one if it asks twice.
func TestCFSSLRefused(t *testing.T) {
	t.Parallel()
	a, csr := fuzzAPI(t, onemember.Now)
	callAsNode(t, a)
	shown := pkix.Name{Organization: []string{fuzzSwarm}, OrganizationalUnit: []string{swarmManager}}
	d := &door{t, a.CFSSLHandler("web", func(context.Context) (pkix.Name, bool) { return shown, len(shown.Organization) > 0 }), map[string]string{"@CSR@": jsonText(t, csr), "@BROKEN@": jsonText(t, tampered(t, csr))}}
	const node = "0a1b2c3d4e5f6g7h8i9j0k1l2"
	good := `{"hosts":["swarm-worker","` + node + `"],"certificate_request":"@CSR@","subject":{"CN":"` + node + `","names":[{"O":"` + fuzzSwarm + `","OU":"swarm-worker"}]}}`
	sign, final := cfsslPrefix+"sign", http.StatusOK // a swarm takes such a refusal for final
	d.refuses("nothing", sign, ``, 400, `"success":false`, "EOF")
	d.refuses("a list", sign, `[]`, 400, `"success":false`, "cannot unmarshal")
	d.refuses("no request", sign, strings.Replace(good, "@CSR@", "", 1), final, `"success":false`, "no signing request found")
	d.refuses("a request that was changed on its way", sign, strings.Replace(good, "@CSR@", "@BROKEN@", 1), final, `"success":false`, "signature")
	d.refuses("a manager whose clock is behind", sign, strings.Replace(good, `"hosts"`, `"NotAfter":"2029-12-31T00:00:00Z","hosts"`, 1), final, `"success":false`, "is not a valid certificate lifetime")
	d.refuses("another path", cfsslPrefix+"authsign", good, 404, "this CA serves")
	for what, name := range map[string]pkix.Name{
		"no certificate": {}, "a worker": {Organization: []string{fuzzSwarm}, OrganizationalUnit: []string{swarmWorker}},
		"a manager of another swarm": {Organization: []string{node}, OrganizationalUnit: []string{swarmManager}},
	} {
		shown = name
		d.refuses(what, sign, good, final, `"success":false`, "only a swarm manager may request")
	}
	shown = pkix.Name{Organization: []string{fuzzSwarm}, OrganizationalUnit: []string{swarmManager}}
	good = strings.Replace(good, "@CSR@", d.words["@CSR@"], 1)
	one, two := post(d.h, sign, good), post(d.h, sign, good)
	if !strings.Contains(one.Body.String(), `"success":true`) || one.Body.String() != two.Body.String() {
		t.Errorf("%s\nthen %s", one.Body, two.Body)
	}
	w := httptest.NewRecorder()
	if d.h.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodGet, sign, nil)); w.Code != http.StatusMethodNotAllowed {
		t.Errorf("GET: %d", w.Code)
	}
	page, err := a.o.Authority.Describer.Index(t.Context(), "web", "", false, authority.Search{})
	if err != nil || len(page.Certificates) != 1 {
		t.Errorf("%d certificates, %v", len(page.Certificates), err)
	}
}

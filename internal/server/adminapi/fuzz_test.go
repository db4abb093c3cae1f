package adminapi

import (
	"context"
	"crypto/rand"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/pki/kmskeys"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
	"holdfast.dev/holdfast/internal/testutil/fuzztest/onemember"
)

type plainSecrets struct{}

func (plainSecrets) Seal(_, _ string, secret []byte) ([]byte, error) { return secret, nil }
func (plainSecrets) Open(_, _ string, sealed []byte) ([]byte, error) { return sealed, nil }

const fuzzSwarm = "zz1b2c3d4e5f6g7h8i9j0k1l2"

// fuzzAPI is the administration of a new cluster with an authority named web, and a request that it would sign.
func fuzzAPI(f testing.TB, now func() time.Time) (a *API, csr string) {
	admin := policy.NewHolder("admin", policy.Certificate{Issuer: "aa", Serial: "01"}, policy.RoleAdmin, true)
	c, log := onemember.Start(f), slog.New(slog.DiscardHandler)
	own := authority.New(authority.Options{
		Core: c, Secrets: plainSecrets{}, System: policy.NewSystem("authority"), Cluster: onemember.Cluster, Member: onemember.Member,
		Now: now, Rand: rand.Reader, Log: log,
		Secret: func() []byte { return make([]byte, 32) }, Endpoints: func() []string { return []string{"127.0.0.1:2378"} }, AllEndpoints: func() []string { return []string{"127.0.0.1:2378"} },
	})
	a = New(Options{
		Authority: own, Core: c, Member: onemember.Member, Now: now, Log: log, Principal: func(context.Context) policy.Principal { return admin },
		WatchRelative: func(context.Context, policy.Principal, string) error { return nil },
		SetReadOnly: func(context.Context, policy.Principal, admintypes.ReadOnlyChange) (admintypes.ReadOnlyAnswer, error) {
			return admintypes.ReadOnlyAnswer{Index: 1}, nil
		},
		Status: func(context.Context, policy.Principal) (*admintypes.Status, error) { return nil, nil },
		Diagnostics: func(context.Context, admintypes.DiagnosticsRequest) (admintypes.Diagnostics, error) {
			return admintypes.Diagnostics{}, nil
		},
	})
	src := certs.Source{Now: now(), Rand: rand.Reader}
	first, err := authority.NewBootstrap(src, onemember.Cluster)
	if err != nil {
		f.Fatal(err)
	}
	if err := errors.Join(own.ClusterIssuers.Establish(f.Context(), first), own.ClusterIssuers.Load(f.Context())); err != nil {
		f.Fatal(err)
	}
	if w := post(a.AdminHandler(api.Server), admintypes.AdminPrefix+"ca/authorities", `{"name":"web","mode":"self-signed","key":"p256","subject":"/CN=Web CA"}`); w.Code != http.StatusOK {
		f.Fatalf("%d %s", w.Code, w.Body)
	}
	key, err := certs.GenerateKey(rand.Reader)
	if err != nil {
		f.Fatal(err)
	}
	dn, err := certs.ParseDN("/CN=x")
	if err != nil {
		f.Fatal(err)
	}
	der, err := certs.NewLeafRequest(src, key, dn, []string{"x.example"})
	if err != nil {
		f.Fatal(err)
	}
	return a, string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: der}))
}

func post(h http.Handler, path, body string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	u := urlOf(path)
	u.Path, u.RawQuery, _ = strings.Cut(path, "?")
	h.ServeHTTP(w, &http.Request{Method: http.MethodPost, URL: u, Header: http.Header{}, Body: bodyOf(body), Host: "x"})
	return w
}

// FuzzAdmin sends any requests of an administrator, and any requests to the public port. An answer is JSON; a refusal has a reason and is no
// internal error; issued certificates follow the rules of package ca.
func FuzzAdmin(f *testing.F) {
	a, csr := fuzzAPI(f, onemember.Now)
	admin, public := a.AdminHandler(api.Server), a.PublicHandler()
	base := admintypes.AdminPrefix + "ca/authorities"
	paths := []string{base + "/web/sign", base + "/web/revoke", base + "/web/accept", base + "/client/sign", base + "/none/sign", admintypes.AdminPrefix + "tokens", base, "/v1/join", base + "/web/certs", api.Renew.Path,
		api.RequestCertificate.Path, base + "/web/grants", base + "/web/policy", base + "/web/policy/try", base + "/web/end", admintypes.AdminPrefix + "ca/log/find?size=0"}
	text := func(v any) string {
		b, err := json.Marshal(v)
		if err != nil {
			f.Fatal(err)
		}
		return string(b)
	}
	f.Add(uint8(0), text(admintypes.SignBody{Profile: "server", CSR: "@CSR@", Hosts: []string{"a.b"}}))
	f.Add(uint8(0), text(admintypes.SignBody{Profile: "client", CSR: "@CSR@", Subject: "/CN=y"}))
	f.Add(uint8(1), text(admintypes.RevokeBody{Serial: "01", Reason: "keyCompromise"}))
	f.Add(uint8(1), text(admintypes.RevokeBody{CommonName: "x", Force: true}))
	f.Add(uint8(1), text(admintypes.RevokeBody{Certificate: "@ROOT@"}))
	f.Add(uint8(2), text(admintypes.AcceptBody{Chain: "@ROOT@"}))
	f.Add(uint8(3), text(admintypes.SignBody{Profile: "client", CSR: "@CSR@"}))
	f.Add(uint8(5), `{"ttl":60}`)
	f.Add(uint8(6), `{"name":"wb","mode":"internal","key":"p256","subject":"/CN=x"}`)
	f.Add(uint8(6), `{"name":"ext","mode":"external","key":"p256","subject":"/CN=x"}`)
	f.Add(uint8(8), "from=01")
	f.Add(uint8(9), `{"certificate":"@DER@","csr":"@DER@","nonce":"@NONCE@","proof":"AA=="}`)
	f.Add(uint8(9), `{"certificate":"@CERT@","csr":"@DER@","nonce":"@NONCE@","proof":"AA=="}`)
	f.Add(uint8(9), `{}`)
	f.Add(uint8(10), `{"token":"@REQUEST@","profile":"server","csr":"@CSR@","hosts":["a.b"]}`)
	f.Add(uint8(10), `{"token":"@TOKEN@","profile":"server","csr":"@CSR@"}`)
	f.Add(uint8(11), `{"to":"ci","limits":{"hosts":["*.a"],"profiles":["server"],"max-life":"1d","subject":"/O=x"},"life":"1h","uses":1}`)
	f.Add(uint8(11), `{"to":"x","client":true,"limits":{},"life":"1h"}`)
	f.Add(uint8(12), text(admintypes.PolicyBody{Policy: certs.DefaultPolicy()}))
	f.Add(uint8(13), text(admintypes.PolicyBody{Policy: certs.DefaultPolicy(), From: "01"}))
	f.Add(uint8(14), `{"undo":true}`)
	f.Add(uint8(15), `{"certificate":"@CERT@"}`)
	f.Add(uint8(7), `{"token":"@TOKEN@","name":"n","peerURLs":["https://127.0.0.2:1"],"hosts":["n.example"],"peerCSR":"@DER@","serveCSR":"@DER@"}`)
	block, _ := pem.Decode([]byte(csr))
	if block == nil {
		f.Fatal("no request")
	}
	words := strings.NewReplacer("@CSR@", strings.ReplaceAll(csr, "\n", `\n`), "@DER@", base64.StdEncoding.EncodeToString(block.Bytes), "@CERT@", base64.StdEncoding.EncodeToString(a.o.Authority.ClusterIssuers.Root().Raw), "@ROOT@", strings.ReplaceAll(string(certs.EncodeCertificates(a.o.Authority.ClusterIssuers.Root())), "\n", `\n`))
	f.Fuzz(func(t *testing.T, path uint8, body string) {
		fuzztest.Limit(t, len(body))
		at, h := paths[int(path)%len(paths)], admin
		if at == "/v1/join" || at == api.Renew.Path || at == api.RequestCertificate.Path {
			h = public
		}
		if at == base && strings.Contains(body, "rsa") {
			return // makes a key, which takes a second
		}
		body = words.Replace(body) // keys and tokens differ from run to run; the corpus has words for them
		if strings.Contains(body, "@TOKEN@") {
			token, err := a.o.Authority.Joining.CreateToken(t.Context(), a.o.Principal(t.Context()), time.Hour)
			if err != nil {
				t.Fatal(err)
			}
			body = strings.ReplaceAll(body, "@TOKEN@", token.Text())
		}
		if strings.Contains(body, "@REQUEST@") {
			_, token, err := a.o.Authority.Grants.Grant(t.Context(), a.o.Principal(t.Context()), authority.GrantRequest{Authority: "web", To: "ci", Life: time.Hour})
			if err != nil && fault.From(err).Kind != fault.Internal {
				return // another input has ended the authority, or changed its policy
			}
			if err != nil {
				t.Fatal(err)
			}
			body = strings.ReplaceAll(body, "@REQUEST@", token.Text())
		}
		if strings.Contains(body, "@NONCE@") {
			nonce, err := a.o.Authority.Renewals.RenewalNonce()
			if err != nil {
				t.Fatal(err)
			}
			body = strings.ReplaceAll(body, "@NONCE@", base64.StdEncoding.EncodeToString(nonce))
		}
		w := httptest.NewRecorder()
		if at == base+"/web/certs" {
			h.ServeHTTP(w, (&http.Request{Method: http.MethodGet, URL: &url.URL{Path: at, RawQuery: body}, Header: http.Header{}, Body: http.NoBody, Host: "x"}).WithContext(t.Context()))
		} else {
			w = post(h, at, body)
		}
		checkAnswer(t, at, body, w)
		if w.Code != http.StatusOK || at != base+"/web/sign" {
			return
		}
		var signed admintypes.SignAnswer
		if err := json.Unmarshal(w.Body.Bytes(), &signed); err != nil {
			t.Fatal(err)
		}
		certificates, err := certs.ParseCertificates([]byte(signed.Certificate))
		if err != nil || certificates[0].IsCA || !certificates[0].NotAfter.After(onemember.Now()) {
			t.Errorf("%q was answered by %s (%v)", body, signed.Certificate, err)
		}
	})
}

func checkAnswer(t *testing.T, at, body string, w *httptest.ResponseRecorder) {
	t.Helper()
	if w.Code == http.StatusOK {
		if !json.Valid(w.Body.Bytes()) {
			t.Errorf("%s %q: %s", at, body, w.Body)
		}
		return
	}
	err := admintypes.DecodeFault(w.Code, w.Body.Bytes())
	if fault.From(err).Kind == fault.Internal || w.Code == http.StatusInternalServerError {
		t.Errorf("%s %q: %d %s", at, body, w.Code, w.Body)
	}
}

// FuzzCFSSL sends any requests to the port for swarms.
func FuzzCFSSL(f *testing.F) {
	a, csr := fuzzAPI(f, onemember.Now)
	callAsNode(f, a)
	manager := func(context.Context) (pkix.Name, bool) {
		return pkix.Name{Organization: []string{fuzzSwarm}, OrganizationalUnit: []string{swarmManager}}, true
	}
	h := a.CFSSLHandler("web", manager)
	const node = "0a1b2c3d4e5f6g7h8i9j0k1l2"
	request, err := json.Marshal(map[string]any{
		"hosts": []string{swarmWorker, node}, "certificate_request": "@CSR@", "profile": "", "label": "",
		"subject": map[string]any{"CN": node, "names": []map[string]string{{"O": fuzzSwarm, "OU": swarmWorker}}},
	})
	if err != nil {
		f.Fatal(err)
	}
	f.Add(string(request), true)
	f.Add(strings.Replace(string(request), `"label":""`, `"extensions":[{"id":"2.5.29.19","critical":true,"value":"30030101ff"}]`, 1), true)
	f.Add(`{}`, false)
	f.Add(`[`, true)
	f.Fuzz(func(t *testing.T, body string, sign bool) {
		fuzztest.Limit(t, len(body))
		at := cfsslPrefix + "info"
		if sign {
			at = cfsslPrefix + "sign"
		}
		w := post(h, at, strings.ReplaceAll(body, "@CSR@", strings.ReplaceAll(csr, "\n", `\n`)))
		var answer struct {
			Success bool
			Result  map[string]any
			Errors  []cfsslMessage
		}
		if err := json.Unmarshal(w.Body.Bytes(), &answer); err != nil || answer.Success != (len(answer.Errors) == 0) || w.Code == http.StatusInternalServerError {
			t.Fatalf("%q is answered %d %s (%v)", body, w.Code, w.Body, err)
		}
		if !sign || !answer.Success {
			return
		}
		text, _ := answer.Result["certificate"].(string)
		certificates, err := certs.ParseCertificates([]byte(text))
		if err != nil || certificates[0].IsCA || len(certificates[0].Subject.Organization) != 1 || certificates[0].Subject.Organization[0] != fuzzSwarm {
			t.Errorf("%q was answered by %s (%v)", body, text, err)
		}
	})
}

// FuzzKeys sends any requests about KMS keys, encryption and undo over HTTP. An answer is JSON, and
// a refusal has a reason.
func FuzzKeys(f *testing.F) {
	c, who := onemember.Start(f), policy.NewSystem("kms")
	keys := kmskeys.New(kmskeys.Options{
		Core: c, Secrets: plainSecrets{}, System: who, Cluster: onemember.Cluster, Now: onemember.Now, Rand: rand.Reader, Log: slog.New(slog.DiscardHandler),
		Certify: func(context.Context, policy.Principal, pkitypes.EnrolRequest) (pkitypes.EnrolResponse, error) {
			return pkitypes.EnrolResponse{}, nil
		},
	})
	h := New(Options{Keys: keys, Core: c, Principal: func(context.Context) policy.Principal { return who }}).AdminHandler(api.Server)
	paths := []string{admintypes.AdminPrefix + "kms/encrypt", admintypes.AdminPrefix + "kms/decrypt", admintypes.AdminPrefix + "kms/rotate", admintypes.AdminPrefix + "kms/certificate", admintypes.AdminPrefix + "encryption/audit", admintypes.AdminPrefix + "encryption/rewrite", admintypes.AdminPrefix + "encryption/stored", admintypes.AdminPrefix + "encryption/forget", admintypes.AdminPrefix + "kms/disable", admintypes.AdminPrefix + "kms/enable"}
	for i, body := range []string{`{}`, `{"plaintext":"c2VlZA=="}`, `{"keyID":"x","ciphertext":"AA=="}`, `{"x":1}`, `[`} {
		f.Add(uint8(i), body)
	}
	f.Add(uint8(len(paths)-2), `{"key":"1"}`)
	f.Add(uint8(len(paths)-1), `{"key":"1"}`)
	for _, undo := range [][2]string{
		{"locate", `{"prefix":"YQ==","time":"2020-01-01T00:00:00Z"}`},
		{"read", `{"keyspace":"consul-kv","prefix":"YQ==","after":"YWI="}`},
		{"write", `{"prefix":"YQ==","since":1,"changes":[{"key":"YWI=","value":"Yw=="}]}`},
	} {
		f.Add(uint8(len(paths)), undo[1])
		paths = append(paths, admintypes.AdminPrefix+"undo/"+undo[0])
	}
	f.Fuzz(func(t *testing.T, path uint8, body string) {
		fuzztest.Limit(t, len(body))
		at := paths[int(path)%len(paths)]
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest(http.MethodPost, at, strings.NewReader(body)))
		var p admintypes.Problem
		if err := json.Unmarshal(w.Body.Bytes(), &p); err != nil || w.Code != http.StatusOK && p.Error == "" || w.Code == http.StatusInternalServerError {
			t.Errorf("%s %q: %d %s", at, body, w.Code, w.Body)
		}
	})
}

func urlOf(path string) *url.URL       { return &url.URL{Path: path} }
func bodyOf(body string) io.ReadCloser { return io.NopCloser(strings.NewReader(body)) }

// callAsNode has further requests come with a certificate of the authority web, as those of a swarm do.
func callAsNode(t testing.TB, a *API) {
	t.Helper()
	web, err := a.o.Authority.Responder.Certificate(t.Context(), "web")
	if err != nil {
		t.Fatal(err)
	}
	node := policy.NewHolder("node", policy.Certificate{Issuer: certs.KeyDigest(web), Serial: "1"}, policy.RoleNone, false)
	a.o.Principal = func(context.Context) policy.Principal { return node }
}

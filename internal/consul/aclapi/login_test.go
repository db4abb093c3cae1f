package aclapi

import (
	"crypto/ed25519"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/testutil/fuzztest/onemember"
)

// signer is a signing key that is derived from a seed.
type signer byte

const ours, theirs signer = 1, 2

func (s signer) key() ed25519.PrivateKey {
	return ed25519.NewKeyFromSeed(append(make([]byte, ed25519.SeedSize-1), byte(s)))
}

func (s signer) pem() string {
	der, _ := x509.MarshalPKIXPublicKey(s.key().Public())
	return string(pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der}))
}

func (s signer) jwks() string {
	return fmt.Sprintf(`{"keys":[{"kty":"OKP","crv":"Ed25519","x":%q}]}`, base64.RawURLEncoding.EncodeToString(s.key().Public().(ed25519.PublicKey)))
}

func (s signer) sign(payload string) string {
	encode := base64.RawURLEncoding.EncodeToString
	signed := encode([]byte(`{"alg":"EdDSA"}`)) + "." + encode([]byte(payload))
	return signed + "." + encode(ed25519.Sign(s.key(), []byte(signed)))
}

type fields = map[string]any

// changed returns base as JSON, with the given changes. A nil value removes a field.
func changed(base, changes fields) string {
	maps.Copy(base, changes)
	maps.DeleteFunc(base, func(_ string, v any) bool { return v == nil })
	text, _ := json.Marshal(base)
	return string(text)
}

func in(d time.Duration) int64 { return onemember.Now().Add(d).Unix() }

func claims(changes fields) string {
	return changed(fields{"iss": "nomad", "aud": "consul", "iat": in(0), "exp": in(time.Hour), "service": "Web"}, changes)
}

func config(changes fields) string {
	return changed(fields{
		"JWTValidationPubKeys": []string{ours.pem()}, "JWTSupportedAlgs": "EdDSA", "BoundIssuer": "nomad", "BoundAudiences": []string{"other", "consul"},
		"ClaimMappings": fields{"service": "service", "/k8s/a~1b/0": "nested"}, "ListClaimMappings": fields{"groups": "groups"}, "OIDCClientID": "",
	}, changes)
}

func methodBody(changes fields) string {
	return `{"Name":"m","Type":"jwt","MaxTokenTTL":"10m","Config":` + config(changes) + "}"
}

func ruleBody(selector, bindType, name string) string {
	return fmt.Sprintf(`{"AuthMethod":"m","Selector":%q,"BindType":%q,"BindName":%q}`, selector, bindType, name)
}

func loginBody(token string) string {
	return fmt.Sprintf(`{"AuthMethod":"m","BearerToken":%q,"Meta":{"pod":"a"}}`, token)
}

func newLoginLab(t testing.TB, changes fields) *lab {
	l := newLab(t)
	l.put("auth-method", methodBody(changes))
	l.put("binding-rule", ruleBody(`"service" in value`, "service", "${value.service}"))
	return l
}

func (l *lab) login(status int, text string, changes fields) Response {
	l.t.Helper()
	return l.expect(status, text, unknownID, "POST login", loginBody(ours.sign(claims(changes))))
}

func TestRefusedLogins(t *testing.T) {
	t.Parallel()
	l := newLoginLab(t, nil)
	good := strings.Split(ours.sign(claims(nil)), ".")
	forged := strings.Split(ours.sign(claims(fields{"service": "db"})), ".")
	before, refusals := l.revision(), l.core.Counters().Refusals
	cases := []struct{ text, token string }{
		{"not signed with any", theirs.sign(claims(nil))},
		{"not signed with any", good[0] + "." + forged[1] + "." + good[2]},
		{"not a JSON Web Token", "eyJhbGciOiJub25lIn0." + good[1] + "."},            // the algorithm none
		{"not a JSON Web Token", "eyJhbGciOiJIUzI1NiJ9." + good[1] + "." + good[2]}, // HS256
		{"JWTSupportedAlgs", "eyJhbGciOiJSUzI1NiJ9." + good[1] + "." + good[2]},     // RS256
		{"another issuer", ours.sign(claims(fields{"iss": nil, "ISS": "nomad"}))},
		{"BoundAudiences", ours.sign(claims(fields{"aud": "billing"}))},
		{"BoundAudiences", ours.sign(claims(fields{"aud": nil}))},
		{"expired", ours.sign(claims(fields{"iat": in(-time.Hour), "exp": in(-61 * time.Second)}))},
		{"expired", ours.sign(claims(fields{"exp": 0}))},
		{"expired", ours.sign(claims(fields{"iat": in(-211 * time.Second), "exp": nil}))},
		{"no expiry", ours.sign(claims(fields{"iat": nil, "exp": nil}))},
		{"not valid yet", ours.sign(claims(fields{"nbf": in(61 * time.Second)}))},
		{"not valid yet", ours.sign(claims(fields{"iat": nil}))},
		{"malformed", ours.sign(claims(fields{"exp": "never"}))},
		{"not a string", ours.sign(claims(fields{"service": []string{"web"}}))},
		{"invalid BindName", ours.sign(claims(fields{"service": "*"}))},
		{"invalid BindName", ours.sign(claims(fields{"service": "\u212aey"}))},
		{"no binding rule", ours.sign(claims(fields{"service": nil}))},
	}
	for _, c := range cases {
		if r := l.expect(403, c.text, root, "POST login", loginBody(c.token)); strings.Contains(string(r.Body), c.token) {
			t.Errorf("the refusal quotes the token: %s", r.Body)
		}
	}
	if got := l.core.Counters().Refusals - refusals; got != int64(len(cases)) {
		t.Errorf("%d of %d refusals were recorded", got, len(cases))
	}
	l.expect(403, "auth method does not exist", "", "POST login", `{"AuthMethod":"none"}`)
	l.logins.Store(maxLogins)
	l.login(429, "Too many logins", nil)
	l.logins.Store(0)
	if after := l.revision(); after != before {
		t.Errorf("refused logins moved the revision from %s to %s", before, after)
	}
	l.login(200, "", fields{"iat": in(-time.Hour), "exp": in(-59 * time.Second)})
	l.login(200, "", fields{"iat": in(-209 * time.Second), "exp": nil})
	l.put("auth-method/m", methodBody(fields{"ClockSkewLeeway": -1}))
	l.login(403, "expired", fields{"iat": in(-time.Hour), "exp": in(-time.Second)})
	l.put("auth-method/m", methodBody(fields{"BoundAudiences": nil}))
	l.login(403, "has no BoundAudiences", nil)
}

func TestLoginAndLogout(t *testing.T) {
	t.Parallel()
	l := newLoginLab(t, nil)
	token := l.objectOf(l.login(200, `"token created via login: {\"pod\":\"a\"}","ServiceIdentities":[{"ServiceName":"web"}],`+
		`"Local":true,"AuthMethod":"m","ExpirationTime":"2030-01-02T03:14:05Z"`, nil))
	if !l.mayWrite(token.SecretID, policy.Service, "web") || l.mayWrite(token.SecretID, policy.Service, "db") {
		t.Error("the token does not have the permissions of its service identity")
	}
	l.expect(500, "Cannot clone", root, "PUT token/"+token.AccessorID+"/clone", "")
	l.expect(403, "ACL not found", "", "POST logout", "")
	l.expect(200, "true", token.SecretID, "POST logout", "")
	l.expect(403, "ACL not found", token.SecretID, "POST logout", "")

	token = l.objectOf(l.login(200, "", nil))
	l.expect(200, "true", root, "DELETE auth-method/m", "")
	l.expect(403, "ACL not found", token.SecretID, "GET token/self", "")
	if n := l.count("binding-rules"); n != 0 {
		t.Errorf("%d binding rules outlived their auth method", n)
	}
}

func TestBindingRulesAddUp(t *testing.T) {
	t.Parallel()
	l := newLoginLab(t, nil)
	l.put("policy", `{"Name":"p"}`)
	l.put("role", `{"Name":"team-a"}`)
	l.put("binding-rule", ruleBody("ops in list.groups", "policy", "p"))
	l.put("binding-rule", ruleBody("", "role", "team-${ value.nested }"))
	l.put("binding-rule", ruleBody(`value.nested matches "^a$"`, "node", "n-${value.nested}"))
	l.put("binding-rule", `{"AuthMethod":"m","Selector":"value.nested == a","BindType":"templated-policy","BindName":"builtin/node","BindVars":{"Name":"${value.nested}"}}`)
	for _, text := range []string{`"Name":"p"}]`, `"Name":"team-a"}]`, `{"NodeName":"n-a","Datacenter":"dc1"}`, `"TemplateVariables":{"Name":"a"}`} {
		l.login(200, text, fields{"groups": []string{"dev", "ops"}, "k8s": fields{"a/b": []string{"a"}}})
	}
	l.login(200, `"Name":"p"}]`, fields{"groups": "ops", "service": nil})
	l.login(403, "no binding rule", fields{"groups": "devops", "service": nil}) // the role team- does not exist
	l.put("auth-method/m", methodBody(fields{"ListClaimMappings": nil}))
	l.login(403, "list.groups is not in", nil)
}

func TestInvalidMethodsAndRules(t *testing.T) {
	t.Parallel()
	l := newLoginLab(t, nil)
	for text, body := range map[string]string{
		`"kubernetes" is not supported`: `{"Name":"k","Type":"kubernetes"}`,
		"immutable":                     `{"Name":"m","Type":"oidc"}`,
		"no Config":                     `{"Name":"m"}`,
		"MaxTokenTTL":                   `{"Name":"m","MaxTokenTTL":"1s"}`,
		"TokenLocality":                 `{"Name":"m","TokenLocality":"here"}`,
		"unknown field":                 methodBody(fields{"BoundAudience": "a"}),
		"exactly one":                   methodBody(fields{"JWKSURL": "https://127.0.0.1:1"}),
		"https or http":                 methodBody(fields{"JWTValidationPubKeys": nil, "JWKSURL": "keys.json"}),
		"public key 1":                  methodBody(fields{"JWTValidationPubKeys": "text"}),
		"HS256":                         methodBody(fields{"JWTSupportedAlgs": "HS256"}),
		"type oidc":                     methodBody(fields{"OIDCClientID": "a"}),
		"same name":                     methodBody(fields{"ClaimMappings": fields{"a": "x", "b": "x"}}),
	} {
		l.expect(500, text, root, "PUT auth-method", body)
	}
	for text, body := range map[string]string{
		"cannot find auth method": `{"AuthMethod":"none"}`,
		"Selector is invalid":     ruleBody("value.service ==", "service", "a"),
		"is not valid":            ruleBody("Values.service == a", "service", "a"),
		"value.servce is not in":  ruleBody("value.servce != a", "service", "a"),
		"unknown BindType":        ruleBody("", "group", "a"),
		"no BindName":             ruleBody("", "role", ""),
		"placeholder":             ruleBody("", "role", "${list.groups}"),
		"lowercase":               ruleBody("", "node", "${value.service}."),
		"invalid BindVars":        ruleBody("", "templated-policy", "builtin/service"),
	} {
		l.expect(500, text, root, "PUT binding-rule", body)
	}
}

// keyServer publishes a key set and a discovery document on loopback.
type keyServer struct {
	*httptest.Server
	signer  atomic.Int32
	fetches atomic.Int32
	onFetch atomic.Pointer[func()] // called once
}

func newKeyServer(t *testing.T, start func(*httptest.Server)) *keyServer {
	s := new(keyServer)
	s.signer.Store(int32(ours))
	s.Server = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/keys" {
			fmt.Fprintf(w, `{"issuer":"https://%s","jwks_uri":"https://%[1]s/keys"}`, r.Host)
			return
		}
		if hook := s.onFetch.Swap(nil); hook != nil {
			(*hook)()
		}
		s.fetches.Add(1)
		io.WriteString(w, signer(s.signer.Load()).jwks())
	}))
	s.Config.ErrorLog = log.New(io.Discard, "", 0)
	start(s.Server)
	t.Cleanup(s.Close)
	return s
}

func TestKeysFromServers(t *testing.T) {
	t.Parallel()
	s := newKeyServer(t, (*httptest.Server).StartTLS)
	ca := string(certs.EncodeCertificates(s.Certificate()))
	l := newLoginLab(t, fields{"JWTValidationPubKeys": nil, "JWKSURL": s.URL + "/keys"})
	if r := l.login(500, "cannot be fetched", nil); strings.Contains(string(r.Body), "127.0.0.1") { // the server is not trusted
		t.Errorf("the error names the key server: %s", r.Body)
	}
	l.put("auth-method", methodBody(fields{"JWTValidationPubKeys": nil, "JWKSURL": s.URL + "/keys", "JWKSCACert": ca}))
	l.login(200, "", nil)
	rotated := loginBody(theirs.sign(claims(nil)))
	for range 3 {
		l.expect(403, "not signed", "", "POST login", rotated)
	}
	if n := s.fetches.Load(); n != 1 {
		t.Errorf("the keys were fetched %d times", n)
	}
	s.signer.Store(int32(theirs))
	l.now = l.now.Add(time.Minute)
	l.expect(200, "", "", "POST login", rotated)
	l.login(403, "not signed", nil)

	s.signer.Store(int32(ours))
	discovery := fields{"JWTValidationPubKeys": nil, "BoundIssuer": nil, "OIDCDiscoveryURL": s.URL}
	l.expect(500, "error checking OIDCDiscoveryURL", root, "PUT auth-method", methodBody(discovery))
	discovery["OIDCDiscoveryCACert"] = ca
	l.put("auth-method", methodBody(discovery))
	l.login(403, "another issuer", nil)
	l.login(403, "no expiry", fields{"iss": s.URL, "exp": nil})
	l.login(200, "", fields{"iss": s.URL})
}

// TestChangeDuringLogin changes the configuration while a login waits for its keys.
func TestChangeDuringLogin(t *testing.T) {
	t.Parallel()
	for _, change := range []string{"method", "rule"} {
		s := newKeyServer(t, (*httptest.Server).Start)
		l := newLab(t)
		l.put("auth-method", methodBody(fields{"JWTValidationPubKeys": nil, "JWKSURL": s.URL + "/keys"}))
		request, body, want := "DELETE binding-rule/"+l.put("binding-rule", ruleBody("", "service", "web")).ID, "", "no binding rule"
		if change == "method" {
			request, body, want = "PUT auth-method", methodBody(fields{"JWTValidationPubKeys": theirs.pem()}), "not signed"
		}
		s.onFetch.Store(new(func() { l.send(root, request, body) }))
		l.login(403, want, nil)
		if n := l.count("tokens?authmethod=m"); n != 0 {
			t.Errorf("the login created %d tokens although its %s had changed", n, change)
		}
	}
}

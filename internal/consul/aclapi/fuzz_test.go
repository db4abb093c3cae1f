package aclapi

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

// FuzzServe checks that a request without a token changes nothing and reveals no secret, and that
// no request causes an internal error.
func FuzzServe(f *testing.F) {
	f.Add("PUT", "token", "pretty", `{"ExpirationTTL":"1h","Policies":[{"Name":"global-management"}],"NodeIdentities":[{"NodeName":"n","Datacenter":"d"}]}`)
	f.Add("PUT", "token/"+access.AnonymousID+"/clone", "", "")
	f.Add("GET", "token/self", "expanded&stale&max_stale=1s&wait=1s", "")
	f.Add("PUT", "policy", "", `{"Name":"p","Rules":"acl = \"read\""}`)
	f.Add("PUT", "auth-method/m", "", methodBody(nil))
	f.Add("PUT", "binding-rule", "", ruleBody("a in list.groups", "role", "${value.service}"))
	f.Add("POST", "login", "", loginBody(theirs.sign(claims(nil))))
	f.Add("PUT", "bootstrap", "", `{"BootstrapSecret":""}`)
	f.Fuzz(func(t *testing.T, method, path, query, body string) {
		if strings.Contains(body, ":/") || strings.Contains(body, `:\`) || strings.Contains(body, `\u`) {
			t.Skip("the body may contain a URL, which the service would contact")
		}
		l := newLoginLab(t, nil)
		before := l.revision()
		fuzztest.Limit(t, len(method)+len(path)+len(query)+len(body))
		serve := func(who policy.Principal) Response {
			r, err := l.Serve(t.Context(), who, Request{Method: method, Path: path, Query: "index=0&" + query, Body: []byte(body)})
			if err != nil && fault.From(err).Kind == fault.Internal || r.Header["Content-Type"] == "application/json" && !json.Valid(r.Body) {
				t.Fatalf("%s %s: %v %s", method, path, err, r.Body)
			}
			return r
		}
		if r := serve(l.principal("")); strings.Contains(string(r.Body), root) && !strings.Contains(method+path+body, root) || l.revision() != before {
			t.Fatalf("%s %s without a token revealed or changed something: %s", method, path, r.Body)
		}
		serve(l.principal(root))
	})
}

// FuzzLogin checks that signed claims never bind an invalid name, and that unsigned text is never
// accepted.
func FuzzLogin(f *testing.F) {
	f.Add(config(nil), claims(fields{"groups": []any{"a", 1}, "k8s": fields{"a/b": []any{true}}}), "a in list.groups", "x-${value.nested}")
	f.Add(config(fields{"ExpirationLeeway": "1h", "ClockSkewLeeway": -1}), claims(fields{"exp": nil}), "", "${value.service}")
	f.Add(`{"JWKSURL":"https://127.0.0.1:1","JWKSCACert":"-----BEGIN CERTIFICATE-----"}`, "{}", "(", "${")
	s := newEmptyLab(f).Service
	fixed, err := parseJWTMethod(config(nil)) // the keys of a fuzzed Config could be on any server
	if err != nil {
		f.Fatal(err)
	}
	f.Fuzz(func(t *testing.T, text, payload, expression, name string) {
		var m *jwtMethod
		fuzztest.Bounded(t, len(text)+len(payload), func() {
			m, _ = parseJWTMethod(text)
			_, err := s.verifier.VerifyTrusted(t.Context(), fixed.trust, payload)
			fuzztest.Hinted(t, err)
		})
		verified, err := s.verifier.VerifyTrusted(t.Context(), fixed.trust, ours.sign(payload))
		if err != nil || m == nil {
			return
		}
		mapped, err := m.mapClaims(verified)
		if err != nil {
			return
		}
		if compiled, err := s.compileSelector(m, expression); err == nil {
			if ok, err := compiled.matches(mapped); ok && err != nil {
				t.Errorf("%q matches despite the error %v", expression, err)
			}
		}
		if b, err := m.bind(&access.BindingRule{BindType: bindService, BindName: name}, mapped); err == nil && !access.ValidIdentityName(b.name) {
			t.Errorf("%q binds the service %q", name, b.name)
		}
	})
}

// FuzzValues checks that durations and lists keep their values when they are encoded again.
func FuzzValues(f *testing.F) {
	for _, text := range []string{`"1h30m"`, `-1`, `"5"`, `null`, `""`, `["a","b"]`, `"9999999h"`} {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		fuzztest.Limit(t, len(data))
		var d, sameDuration consultypes.TTL
		if d.UnmarshalJSON(data) == nil {
			if text, _ := json.Marshal(d); sameDuration.UnmarshalJSON(text) != nil || sameDuration != d {
				t.Errorf("%s is the duration %d, and then %d", data, d, sameDuration)
			}
		}
		var l, sameList stringList
		if l.UnmarshalJSON(data) == nil {
			if text, _ := json.Marshal(l); sameList.UnmarshalJSON(text) != nil || !slices.Equal(sameList, l) {
				t.Errorf("%s is the list %q, and then %q", data, l, sameList)
			}
		}
	})
}

package acme

import (
	"encoding/json"
	"net/http"
	"net/netip"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

// FuzzMessage sends any body of a stranger. It is refused with a reason, and is no internal error.
func FuzzMessage(f *testing.F) {
	h := newHouse(f)
	s := newSender(h)
	f.Add(uint8(0), s.sign("new-account", `{}`, nil))
	f.Add(uint8(1), s.sign("new-order", `{}`, nil))
	f.Add(uint8(2), `{"protected":"e30","payload":"","signature":""}`)
	paths := []string{"new-account", "new-order", "revoke-cert", "key-change"}
	f.Fuzz(func(t *testing.T, at uint8, body string) {
		fuzztest.Limit(t, len(body))
		path, s := paths[int(at)%len(paths)], s.in(t)
		h.members[0].rates.by = nil // a new minute
		if w, _ := s.post(0, path, body); w.Code >= http.StatusInternalServerError {
			t.Fatalf("%s %q: %d %s", path, body, w.Code, w.Body)
		}
	})
}

// FuzzAccount sends any request of a stranger who has an account: any path, key and payload, well signed. Nothing is an internal error, and no
// certificate comes of it.
func FuzzAccount(f *testing.F) {
	h := newHouse(f)
	s := newSender(h)
	for _, m := range h.members {
		m.dial.allowed = func(netip.Addr) bool { return false } // no proof succeeds
	}
	order, proof, _ := s.begin("127.0.0.1")
	authz := strings.Replace(order, "order/", "authz/", 1)
	jwk := s.jwk()
	f.Add("new-order", `{"identifiers":[{"type":"dns","value":"*.a.example"},{"type":"ip","value":"127.0.0.1"}],"replaces":"AA.AA"}`, "")
	f.Add("new-order", `{"identifiers":[{"type":"dns","value":"a.example"}],"profile":"server","notBefore":"0001-01-01T00:00:00Z","notAfter":"9999-12-31T23:59:59-23:00"}`, "")
	f.Add("new-account", `{}`, `{"kty":"OKP","crv":"Ed25519","x":"AA"}`)
	f.Add("new-account", `{"contact":["mailto:a@b.example"],"externalAccountBinding":{"protected":"e30","payload":"e30","signature":"AA"}}`, jwk)
	f.Add("new-account", `{}`, `{"kty":"RSA","n":"AQAB","e":"AQAB"}`)
	f.Add("key-change", s.sign("key-change", `{"account":"`+s.kid+`","oldKey":`+jwk+`}`, map[string]any{"kid": nil, "nonce": nil, "jwk": json.RawMessage(jwk)}), "")
	f.Add("revoke-cert", `{"certificate":"MAA","reason":1}`, "")
	f.Add("revoke-cert", `{"certificate":"MAA"}`, jwk)
	f.Add(order, "", "")
	f.Add(order+"/finalize", `{"csr":"MAA"}`, "")
	f.Add(authz+"/0", "", "")
	f.Add(proof, "{}", "")
	f.Add("certificate/"+strings.TrimPrefix(order, "order/"), "", "")
	f.Fuzz(func(t *testing.T, path, payload, key string) {
		fuzztest.Limit(t, len(path)+len(payload)+len(key))
		if strings.Trim(path, "abcdefghijklmnopqrstuvwxyz0123456789-/") != "" {
			return // the signature would be for another spelling
		}
		changes, s := map[string]any{}, s.in(t)
		h.members[1].rates.by = nil // a new minute
		if key != "" {
			if !json.Valid([]byte(key)) {
				return
			}
			changes["kid"], changes["jwk"] = nil, json.RawMessage(key)
		}
		w, _ := s.post(1, path, s.sign(path, payload, changes))
		if w.Code >= http.StatusInternalServerError || strings.Contains(w.Body.String(), "BEGIN CERTIFICATE") {
			t.Fatalf("%s %q: %d %s", path, payload, w.Code, w.Body)
		}
	})
}

// FuzzContacts reads any contact. What is accepted is one mail address.
func FuzzContacts(f *testing.F) {
	f.Add("mailto:a@example.com")
	f.Add("mailto:A <a@example.com>")
	f.Add("tel:1")
	f.Fuzz(func(t *testing.T, text string) {
		fuzztest.Limit(t, len(text))
		if checkContacts([]string{text}) == nil && (!strings.HasPrefix(text, "mailto:") || strings.Count(text, "@") == 0 || strings.ContainsAny(text, "\r\n")) {
			t.Fatalf("%q is a contact", text)
		}
	})
}

// in returns the same sender for another test.
func (s *sender) in(t *testing.T) *sender {
	out := *s
	out.t = t
	return &out
}

package pkiapi

import (
	"bytes"
	"crypto"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/base64"
	"net/http"
	"net/url"
	"testing"

	"golang.org/x/crypto/ocsp"

	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

// withNonce returns a request about the leaf whose nonce extension has this value.
func (h *house) withNonce(t testing.TB, value []byte) []byte {
	t.Helper()
	plain, err := ocsp.CreateRequest(h.leaf, h.web, nil)
	check(t, err)
	var request struct {
		Body struct {
			List       []asn1.RawValue
			Extensions []pkix.Extension `asn1:"explicit,tag:2,optional"`
		}
	}
	_, err = asn1.Unmarshal(plain, &request)
	check(t, err)
	request.Body.Extensions = []pkix.Extension{{Id: asn1.ObjectIdentifier{1, 2, 3}, Value: []byte{5, 0}}, {Id: certs.OCSPNonce(), Value: value}}
	der, err := asn1.Marshal(request)
	check(t, err)
	return der
}

// octets returns a nonce of n octets in its OCTET STRING.
func octets(t testing.TB, n int) []byte {
	t.Helper()
	der, err := asn1.Marshal(bytes.Repeat([]byte{0xa5}, n))
	check(t, err)
	return der
}

// verified checks the signature of an answer. It returns the status, and the nonce if there is one.
func (h *house) verified(t testing.TB, der []byte) (status int, nonce []byte) {
	t.Helper()
	r, err := ocsp.ParseResponseForCert(der, h.leaf, h.web)
	check(t, err)
	var data struct {
		Responder, ProducedAt, Responses asn1.RawValue
		Extensions                       []pkix.Extension `asn1:"explicit,tag:1,optional"`
	}
	_, err = asn1.Unmarshal(r.TBSResponseData, &data)
	check(t, err)
	for _, e := range data.Extensions {
		if e.Id.Equal(certs.OCSPNonce()) {
			nonce = e.Value
		}
	}
	return r.Status, nonce
}

// TestNonce: a nonce of 1 to 128 octets is echoed (RFC 9654), in an answer that is never cached.
func TestNonce(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	for name, value := range map[string][]byte{
		"no value": {}, "0 octets": octets(t, 0), "129 octets": octets(t, 129), "129 bare octets": bytes.Repeat([]byte{0xa5}, 129),
	} {
		if w := h.send(http.MethodPost, "/ocsp", h.withNonce(t, value)); !bytes.Equal(w.Body.Bytes(), ocsp.MalformedRequestErrorResponse) {
			t.Errorf("%s: accepted", name)
		}
	}
	_, cached := h.ask(h.leaf, crypto.SHA1)
	for _, value := range [][]byte{octets(t, 1), octets(t, 16), octets(t, 32), octets(t, 128), bytes.Repeat([]byte{0xa5}, 16)} {
		request := h.withNonce(t, value)
		for method, path := range map[string]string{http.MethodPost: "/ocsp", http.MethodGet: "/ocsp/" + url.PathEscape(base64.StdEncoding.EncodeToString(request))} {
			w := h.send(method, path, request)
			if status, nonce := h.verified(t, w.Body.Bytes()); status != ocsp.Good || !bytes.Equal(nonce, value) {
				t.Errorf("%s %x: status %d, nonce %x", method, value, status, nonce)
			}
			if w.Header().Get("Cache-Control") != "no-store" || w.Header().Get("ETag") != "" {
				t.Errorf("%s %x: %v", method, value, w.Header())
			}
		}
	}
	_, again := h.ask(h.leaf, crypto.SHA1)
	if _, nonce := h.verified(t, again); len(h.api.answers) != 1 || !bytes.Equal(again, cached) || nonce != nil {
		t.Errorf("%d answers are cached, and a request without a nonce gets %x", len(h.api.answers), nonce)
	}
	_, err := h.own.Revoker.Revoke(t.Context(), h.admin, authority.RevokeRequest{Authority: "web", Certificate: h.leaf})
	check(t, err)
	if status, nonce := h.verified(t, h.send(http.MethodPost, "/ocsp", h.withNonce(t, octets(t, 32))).Body.Bytes()); status != ocsp.Revoked || nonce == nil {
		t.Errorf("after the revocation: status %d, nonce %x", status, nonce)
	}
}

// FuzzNonce sends any nonce. It is refused as malformed, or echoed under a valid signature.
func FuzzNonce(f *testing.F) {
	h := newHouse(f)
	for _, value := range [][]byte{{}, {4}, {4, 1, 7, 7}, {4, 0x81, 1, 7}, octets(f, 0), octets(f, 32), octets(f, 128), octets(f, 129)} {
		f.Add(value)
	}
	f.Fuzz(func(t *testing.T, value []byte) {
		fuzztest.Limit(t, len(value))
		der := h.send(http.MethodPost, "/ocsp", h.withNonce(t, value)).Body.Bytes()
		if bytes.Equal(der, ocsp.MalformedRequestErrorResponse) {
			if len(value) > 2 && len(value) <= maxNonce {
				t.Fatalf("%x is refused", value)
			}
			return
		}
		if _, nonce := h.verified(t, der); !bytes.Equal(nonce, value) || len(value) == 0 || len(value) > len(octets(t, maxNonce)) || len(h.api.answers) > 0 {
			t.Fatalf("%x is answered with %x, and %d answers are cached", value, nonce, len(h.api.answers))
		}
	})
}

package adminapi

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"encoding/json"
	"log/slog"
	"math/big"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
)

// maxCFSSL limits the size of a request, because the request is hashed once for every key.
const maxCFSSL = 64 << 10

// cfsslRemote serves the cfssl API to grant holders on the public port.
type cfsslRemote struct {
	authority *authority.Authority
	now       func() time.Time
	log       *slog.Logger
}

// register adds these routes under /api/v1/cfssl/:
//
//	POST authsign   a signing request, authenticated by an HMAC with the grant's key
//	POST revoke     requires the key as the password or bearer token, unlike cfssl's own server
//	POST info       the CA certificate
func (c cfsslRemote) register(mux *http.ServeMux) {
	handle := func(pattern string, serve func(*http.Request) (cfsslAnswer, error)) {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			r.Body = http.MaxBytesReader(w, r.Body, maxCFSSL)
			answer, err := serve(r)
			if err != nil {
				c.refuse(w, r, fault.From(err))
				return
			}
			answer.Success = true
			cfsslWrite(w, http.StatusOK, answer)
		})
	}
	base := "POST " + cfsslPrefix
	handle(base+"authsign", c.sign)
	handle(base+"revoke", c.revoke)
	handle(base+"info", c.info)
	mux.HandleFunc(cfsslPrefix, func(w http.ResponseWriter, _ *http.Request) {
		cfsslProblem(w, http.StatusNotFound, cfsslBadRequest, "only POST requests to authsign, revoke and info are supported; run `holdfast ca grant --cfssl` to print a configuration with an auth_remote")
	})
}

func (c cfsslRemote) refuse(w http.ResponseWriter, r *http.Request, f *fault.Error) {
	c.log.Warn("rejected a cfssl request", "remote-addr", r.RemoteAddr, "error", f)
	c.authority.AuditPublicRefusal(r.Context(), "cfssl request", r.RemoteAddr, f)
	status, code := f.Kind.HTTPStatus(), cfsslNotAllowed
	switch {
	case status == http.StatusUnauthorized:
		w.Header().Set("WWW-Authenticate", `Basic realm="cfssl"`)
	case status >= http.StatusInternalServerError:
		code = cfsslInternal
	}
	cfsslProblem(w, status, code, cfsslText(f))
}

func readCFSSL(r *http.Request, into any) error {
	if err := json.NewDecoder(r.Body).Decode(into); err != nil {
		return pkitypes.ErrBadRequest.WithHint("invalid request body: %v", err)
	}
	return nil
}

func (c cfsslRemote) sign(r *http.Request) (answer cfsslAnswer, err error) {
	// cfssl also sends a timestamp and an address. These fields are ignored because the token does
	// not authenticate them.
	var envelope struct{ Token, Request []byte }
	if err := readCFSSL(r, &envelope); err != nil {
		return answer, err
	}
	g, err := c.authority.Grants.GrantOfKey(r.Context(), func(key []byte) bool {
		mac := hmac.New(sha256.New, key)
		mac.Write(envelope.Request)
		return hmac.Equal(mac.Sum(nil), envelope.Token)
	})
	if err != nil {
		return answer, err
	}
	var asked cfsslRequest
	if err := json.Unmarshal(envelope.Request, &asked); err != nil {
		return answer, pkitypes.ErrBadRequest.WithHint("invalid signing request in the body: %v", err)
	}
	request, err := asked.toSignRequest(g, c.now())
	if err != nil {
		return answer, err
	}
	signed, err := c.authority.Signing.Request(r.Context(), policy.Principal{}, g, request)
	if err != nil {
		return answer, err
	}
	for _, note := range signed.Notes {
		answer.Messages = append(answer.Messages, cfsslMessage{Message: note})
	}
	answer.Result = map[string]string{"certificate": string(certs.EncodeCertificates(signed.Chain[0]))} // cfssl's tools reject a chain in this field
	return answer, nil
}

// toSignRequest converts the request to a signing request under the grant g.
func (r *cfsslRequest) toSignRequest(g *pkitypes.Grant, now time.Time) (out authority.SignRequest, err error) {
	if r.CRL != "" || r.Precert || hasValue(r.Serial) || hasValue(r.Extensions) || !r.NotBefore.IsZero() {
		return out, pkitypes.ErrBadRequest.WithHint("crl_override, ReturnPrecert, serial, extensions and NotBefore cannot be set in a request")
	}
	out = authority.SignRequest{Authority: r.Label, CSR: []byte(r.CSR)}
	if out.Profile, err = r.profile(g.Limits.Profiles); err != nil {
		return out, err
	}
	if len(r.Hosts) > 0 {
		out.Hosts = r.Hosts
	}
	if !r.NotAfter.IsZero() {
		if out.Life = r.NotAfter.Sub(now); out.Life <= 0 {
			return out, pkitypes.ErrBadRequest.WithHint("NotAfter is in the past: the server's time is %s", now.UTC().Format(time.RFC3339))
		}
	}
	if r.Subject != nil {
		out.Subject, err = r.Subject.override(out.CSR)
	}
	return out, err
}

// profile returns the profile for a request. If the request does not specify a profile, the first
// allowed profile is used. This behavior corresponds to the default profile in cfssl.
func (r *cfsslRequest) profile(allowed []string) (string, error) {
	for _, p := range allowed {
		if r.Profile == p || r.Profile == "" || r.Profile == "default" {
			return p, nil
		}
	}
	return "", pkitypes.ErrBadRequest.WithHint("the profile must be one of %s", strings.Join(allowed, ", "))
}

// override returns the subject of a CSR, overridden by the fields that are set in s.
func (s *cfsslSubject) override(request []byte) (certs.DN, error) {
	csr, err := certs.ParseRequest(request)
	if err != nil {
		return nil, err
	}
	dn, err := certs.SubjectOf(&x509.Certificate{RawSubject: csr.RawSubject})
	if err != nil {
		return nil, err
	}
	var given certs.DN
	add := func(name, value string) {
		if value != "" {
			given = append(given, certs.DNField{Name: name, Value: value})
			dn = slices.DeleteFunc(dn, func(f certs.DNField) bool { return f.Name == name })
		}
	}
	for _, n := range s.Names {
		add("countryName", n.C)
		add("stateOrProvinceName", n.ST)
		add("localityName", n.L)
		add("organizationName", n.O)
		add("organizationalUnitName", n.OU)
		add("serialNumber", n.SerialNumber)
	}
	add("commonName", s.CN)
	add("serialNumber", s.SerialNumber)
	return append(dn, given...), nil
}

// maxSerialDigits is the number of decimal digits in the largest serial number that RFC 5280
// allows.
const maxSerialDigits = 49

func (c cfsslRemote) revoke(r *http.Request) (answer cfsslAnswer, err error) {
	shown, ok := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
	if !ok {
		_, shown, ok = r.BasicAuth()
	}
	if !ok {
		return answer, fault.New(fault.Unauthenticated, "revocation requires the grant's auth key").WithHint("send the key as a bearer token, or as the password with any user name")
	}
	text := []byte(strings.ToLower(shown))
	g, err := c.authority.Grants.GrantOfKey(r.Context(), func(key []byte) bool {
		return hmac.Equal(hex.AppendEncode(nil, key), text)
	})
	if err != nil {
		return answer, err
	}
	var b struct {
		Serial, Reason string
		KeyID          string `json:"authority_key_id"`
	}
	if err := readCFSSL(r, &b); err != nil {
		return answer, err
	}
	serial := new(big.Int)
	if ok = len(b.Serial) <= maxSerialDigits; ok {
		_, ok = serial.SetString(b.Serial, 10)
	}
	if !ok {
		return answer, pkitypes.ErrBadRequest.WithHint("serial must be a decimal number, as printed by `cfssl certinfo`")
	}
	reason, err := strconv.Atoi(b.Reason)
	if err != nil || certs.Reasons()[reason] == "" {
		if reason, err = certs.ParseReason(b.Reason); err != nil {
			return answer, err
		}
	}
	return cfsslAnswer{Result: struct{}{}}, c.authority.Revoker.RevokeOwn(r.Context(), g, plainKeyID(b.KeyID), serial, reason)
}

// plainKeyID removes the colons from a key identifier. plainKeyID also handles the output of `cfssl
// certinfo` 1.2, which prints octets without leading zeros.
func plainKeyID(text string) string {
	var b strings.Builder
	for octet := range strings.SplitSeq(text, ":") {
		if len(octet) == 1 {
			b.WriteByte('0')
		}
		b.WriteString(octet)
	}
	return b.String()
}

func (c cfsslRemote) info(r *http.Request) (answer cfsslAnswer, err error) {
	var asked cfsslRequest
	if err := readCFSSL(r, &asked); err != nil {
		return answer, err
	}
	n, err := c.authority.Grants.ServedByCFSSL(r.Context(), asked.Label) // cfssl does not authenticate this request
	if err != nil {
		return answer, err
	}
	profile, err := asked.profile(n.Policy.Profiles)
	if err != nil {
		return answer, err
	}
	anchors, err := c.authority.Directory.Anchors(r.Context(), n) // users save this as ca.pem
	form, _ := n.Policy.Form(profile)
	return cfsslAnswer{Result: map[string]any{
		"certificate": string(certs.EncodeCertificates(anchors...)), "usages": cfsslUsages(form), "expiry": time.Duration(n.Policy.For(profile).Life).String(),
	}}, err
}

// cfsslUsages returns cfssl's names for the usages that all certificates of a profile have.
func cfsslUsages(f certs.Form) []string {
	words := map[string]string{
		"serverAuth": "server auth", "clientAuth": "client auth", "codeSigning": "code signing", "emailProtection": "email protection",
		"timeStamping": "timestamping", "OCSPSigning": "ocsp signing",
	}
	out := []string{"digital signature"}
	for usage := range strings.SplitSeq(f.Usages(), ", ") {
		out = append(out, cmp.Or(words[usage], usage))
	}
	return out
}

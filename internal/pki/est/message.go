package est

import (
	"crypto/subtle"
	"crypto/tls"
	"crypto/x509"
	"encoding/asn1"
	"encoding/base64"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/certs"
)

func oidSignedData() asn1.ObjectIdentifier { return asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 7, 2} }
func oidData() asn1.ObjectIdentifier       { return asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 7, 1} }

// contentInfo and signedData are the CMS structures defined in RFC 5652.
type contentInfo struct {
	Type    asn1.ObjectIdentifier
	Content signedData `asn1:"explicit,tag:0"`
}

type signedData struct {
	Version      int
	Digests      []asn1.RawValue `asn1:"set"`
	Encapsulated struct{ Type asn1.ObjectIdentifier }
	Certificates asn1.RawValue
	Signers      []asn1.RawValue `asn1:"set"`
}

// encodeCertificates returns a certs-only CMS message, which has no signers.
func encodeCertificates(certs []*x509.Certificate) ([]byte, error) {
	sorted := slices.Clone(certs)
	slices.SortFunc(sorted, func(a, b *x509.Certificate) int { return slices.Compare(a.Raw, b.Raw) }) // DER requires sets to be sorted
	bag := asn1.RawValue{Class: asn1.ClassContextSpecific, Tag: 0, IsCompound: true}
	for _, c := range sorted {
		bag.Bytes = append(bag.Bytes, c.Raw...)
	}
	m := contentInfo{Type: oidSignedData(), Content: signedData{Version: 1, Digests: []asn1.RawValue{}, Certificates: bag, Signers: []asn1.RawValue{}}}
	m.Content.Encapsulated.Type = oidData()
	return asn1.Marshal(m)
}

// keyTypeAttribute is a CSR attribute (RFC 7030, section 4.5.2) that tells the client which type of
// key to generate, including its curve or size.
type keyTypeAttribute struct {
	Type   asn1.ObjectIdentifier
	Values []any `asn1:"set"`
}

// encodeAttributes returns the CSR attributes for a key type and hash that the policy allows.
func encodeAttributes(p *certs.Policy) ([]byte, error) {
	curves := []struct {
		name string
		id   asn1.ObjectIdentifier
	}{{"p256", asn1.ObjectIdentifier{1, 2, 840, 10045, 3, 1, 7}}, {"p384", asn1.ObjectIdentifier{1, 3, 132, 0, 34}}, {"p521", asn1.ObjectIdentifier{1, 3, 132, 0, 35}}}
	hash := slices.Index([]string{"sha256", "sha384", "sha512"}, p.MinHash)
	for _, c := range curves {
		if slices.Contains(p.Keys, c.name) {
			return asn1.Marshal([]any{
				keyTypeAttribute{asn1.ObjectIdentifier{1, 2, 840, 10045, 2, 1}, []any{c.id}}, asn1.ObjectIdentifier{1, 2, 840, 10045, 4, 3, 2 + hash}, // ecdsa-with-SHA256, -SHA384 or -SHA512
			})
		}
	}
	if slices.Contains(p.Keys, "rsa") {
		return asn1.Marshal([]any{
			keyTypeAttribute{asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 1, 1}, []any{p.MinRSABits}}, asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 1, 11 + hash}, // sha256WithRSAEncryption, or its SHA-384 or SHA-512 variant
		})
	}
	return asn1.Marshal([]any{asn1.ObjectIdentifier{1, 3, 101, 112}}) // Ed25519
}

var errBinding = fault.New(fault.Denied, "the CSR is bound to a different TLS connection")

// requestInfo is the signed part of a PKCS #10 CSR.
type requestInfo struct {
	Version    int
	Subject    asn1.RawValue
	Key        asn1.RawValue
	Attributes []asn1.RawValue `asn1:"tag:0"`
}

// checkBinding verifies the channel binding of a CSR that has a challengePassword. In EST, this
// attribute is not a password. The attribute binds the CSR to the TLS connection on which the
// client authenticated, so that an attacker cannot relay another client's CSR (RFC 7030, section
// 3.5; RFC 9266 for TLS 1.3).
func checkBinding(der []byte, cs *tls.ConnectionState) error {
	text, err := challengePassword(der)
	if err != nil || text == "" {
		return err
	}
	if cs != nil {
		bindings := [][]byte{cs.TLSUnique}
		if exported, err := cs.ExportKeyingMaterial("EXPORTER-Channel-Binding", nil, 32); err == nil {
			bindings = append(bindings, exported)
		}
		for _, b := range bindings {
			if len(b) > 0 && subtle.ConstantTimeCompare([]byte(base64.StdEncoding.EncodeToString(b)), []byte(text)) == 1 {
				return nil
			}
		}
	}
	return errBinding.WithHint("omit challengePassword, or set it to the tls-unique or tls-exporter value of this connection")
}

// challengePassword returns the challengePassword attribute of a CSR, or "" if there is none.
func challengePassword(der []byte) (string, error) {
	var request struct {
		Info      requestInfo
		Algorithm asn1.RawValue
		Signature asn1.RawValue
	}
	if rest, err := asn1.Unmarshal(der, &request); err != nil || len(rest) > 0 {
		return "", errBody.WithHint("encode the CSR with: openssl req -in FILE -outform DER | openssl base64")
	}
	for _, raw := range request.Info.Attributes {
		var a struct {
			Type   asn1.ObjectIdentifier
			Values []asn1.RawValue `asn1:"set"`
		}
		if _, err := asn1.Unmarshal(raw.FullBytes, &a); err != nil {
			return "", errBody.WithHint("the CSR has a malformed attribute")
		}
		if a.Type.Equal(asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 9, 7}) && len(a.Values) > 0 {
			return strings.TrimSpace(string(a.Values[0].Bytes)), nil
		}
	}
	return "", nil
}

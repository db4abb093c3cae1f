package certs

import (
	"crypto"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"errors"
	"io"
	"slices"
)

// OCSPNonce returns the OID of the OCSP nonce extension (RFC 9654).
func OCSPNonce() asn1.ObjectIdentifier { return asn1.ObjectIdentifier{1, 3, 6, 1, 5, 5, 7, 48, 1, 2} }

// Unsigned is a crypto.Signer that returns a placeholder signature. Use it to draft an OCSP
// response for SignWithNonce.
type Unsigned struct{ crypto.Signer }

// Sign implements crypto.Signer.
func (Unsigned) Sign(io.Reader, []byte, crypto.SignerOpts) ([]byte, error) { return []byte{0}, nil }

// SignWithNonce adds a nonce to a draft OCSP response and signs the result. nonce is the value of
// the request's extension. The function is needed because x/crypto/ocsp cannot write response-level
// extensions.
func SignWithNonce(rand io.Reader, draft, nonce []byte, key crypto.Signer, algorithm x509.SignatureAlgorithm) ([]byte, error) {
	var response struct {
		Status asn1.Enumerated
		Bytes  struct {
			Type  asn1.ObjectIdentifier
			Basic []byte
		} `asn1:"explicit,tag:0"`
	}
	var basic struct {
		Data         asn1.RawValue
		Algorithm    pkix.AlgorithmIdentifier
		Signature    asn1.BitString
		Certificates []asn1.RawValue `asn1:"explicit,tag:0,optional"`
	}
	_, err := asn1.Unmarshal(draft, &response)
	if err == nil {
		_, err = asn1.Unmarshal(response.Bytes.Basic, &basic)
	}
	extensions, other := asn1.MarshalWithParams([]pkix.Extension{{Id: OCSPNonce(), Value: nonce}}, "explicit,tag:1")
	if err = errors.Join(err, other); err != nil {
		return nil, err
	}
	basic.Data.Bytes, basic.Data.FullBytes = slices.Concat(basic.Data.Bytes, extensions), nil
	signed, err := asn1.Marshal(basic.Data)
	if err != nil {
		return nil, err
	}
	signature, err := crypto.SignMessage(key, rand, signed, hashOf(algorithm))
	if err != nil {
		return nil, err
	}
	basic.Signature = asn1.BitString{Bytes: signature, BitLength: 8 * len(signature)}
	if response.Bytes.Basic, err = asn1.Marshal(basic); err != nil {
		return nil, err
	}
	return asn1.Marshal(response)
}

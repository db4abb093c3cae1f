package pkitypes

import (
	"crypto/x509"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/security/certs"
)

// KeyStatus describes the current key.
type KeyStatus struct {
	KeyID   string    `json:"keyID"`
	Number  int       `json:"number"`
	Created time.Time `json:"created"`
}

// Sealed is a ciphertext and the ID of its key.
type Sealed struct {
	KeyID      string `json:"keyID"`
	Ciphertext []byte `json:"ciphertext"`
}

// EnrolRequest requests a certificate with the kms role. CSR is DER-encoded, and only its key is
// used.
type EnrolRequest struct {
	Name string `json:"name,omitempty"`
	CSR  []byte `json:"csr"`
}

// EnrolResponse is the response to an EnrolRequest.
type EnrolResponse struct {
	Chain     [][]byte `json:"chain"`            // DER, leaf first
	Root      []byte   `json:"root"`             // DER: the CA to trust
	Others    [][]byte `json:"others,omitempty"` // DER: additional roots to trust during a rotation
	Endpoints []string `json:"endpoints"`
	Renew     *Origin  `json:"renew,omitempty"`
}

// PEM returns the contents of the holder's certificate file and CA bundle.
func (a *EnrolResponse) PEM() (chain, roots []byte, err error) {
	var certificates []*x509.Certificate
	for _, der := range slices.Concat(a.Chain, [][]byte{a.Root}, a.Others) {
		cert, err := x509.ParseCertificate(der)
		if err != nil {
			return nil, nil, err
		}
		certificates = append(certificates, cert)
	}
	return certs.EncodeCertificates(certificates[:len(a.Chain)]...), certs.EncodeCertificates(certificates[len(a.Chain):]...), nil
}

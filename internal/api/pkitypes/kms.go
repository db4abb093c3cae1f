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

// Sealed is a ciphertext and the id of its key.
type Sealed struct {
	KeyID      string `json:"keyID"`
	Ciphertext []byte `json:"ciphertext"`
}

// EnrolRequest asks for a certificate of the role kms. The CSR is DER; only its key is used.
type EnrolRequest struct {
	Name string `json:"name,omitempty"`
	CSR  []byte `json:"csr"`
}

// EnrolAnswer is the answer to an EnrolRequest.
type EnrolAnswer struct {
	Chain     [][]byte `json:"chain"`            // DER, leaf first
	Root      []byte   `json:"root"`             // DER: the CA to trust
	Others    [][]byte `json:"others,omitempty"` // DER: to be trusted too, while the root is replaced
	Endpoints []string `json:"endpoints"`
	Renew     *Origin  `json:"renew,omitempty"`
}

// PEM returns the contents of the holder's certificate file and CA bundle.
func (a *EnrolAnswer) PEM() (chain, roots []byte, err error) {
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

package pkitypes

import (
	"crypto/x509"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/pemfile"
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
	// DependsOn lists the hexadecimal IDs of the clusters that the encrypting member needs in order
	// to start. Decryption ignores it.
	DependsOn []string `json:"dependsOn,omitempty"`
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
		cert, err := pemfile.ParseCertificate(der)
		if err != nil {
			return nil, nil, err
		}
		certificates = append(certificates, cert)
	}
	return certs.EncodeCertificates(certificates[:len(a.Chain)]...), certs.EncodeCertificates(certificates[len(a.Chain):]...), nil
}

// KeyState is the state of a KMS key.
type KeyState string

// The states of a KMS key.
const (
	KeyCurrent    KeyState = "current"  // the key encrypts and decrypts
	KeyEnabled    KeyState = "enabled"  // the key only decrypts
	KeyIsDisabled KeyState = "disabled" // the key does not decrypt until it is enabled
)

// KeyInfo describes a KMS key.
type KeyInfo struct {
	KeyID    string       `json:"keyID"`
	Number   int          `json:"number"`
	Created  time.Time    `json:"created,omitzero"` // unknown if the key was rotated below feature level 8
	State    KeyState     `json:"state"`
	Disabled *KeyDisabled `json:"disabled,omitempty"`
	Objects  int64        `json:"objects"` // Kubernetes objects in this cluster that the key protects
}

// KeyDisabled records who disabled a key, and when.
type KeyDisabled struct {
	Since time.Time `json:"since"`
	By    string    `json:"by"`
}

// KeyList describes all KMS keys, oldest first.
type KeyList struct {
	Keys []KeyInfo `json:"keys"`
	// RecentRotation is set while API servers may not have detected the current key yet.
	RecentRotation bool `json:"recentRotation"`
}

// DisableKeyRequest disables the key that has the given ID or number.
type DisableKeyRequest struct {
	Key   string `json:"key"`
	Force bool   `json:"force,omitempty"` // disable the key even if stored objects use it
}

// KeyChange is the response to a DisableKeyRequest.
type KeyChange struct {
	KeyInfo
	Changed        bool `json:"changed"`        // false if the key was already disabled
	RecentRotation bool `json:"recentRotation"` // see KeyList
}

// EnableKeyRequest enables the key that has the given ID or number.
type EnableKeyRequest struct {
	Key string `json:"key"`
}

// KeyEnabling is the response to an EnableKeyRequest.
type KeyEnabling struct {
	KeyID   string `json:"keyID"`
	Number  int    `json:"number"`
	Changed bool   `json:"changed"` // false if the key was not disabled
}

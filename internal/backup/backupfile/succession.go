package backupfile

import (
	"crypto/ed25519"
	"slices"
)

// Succession is the chain from a cluster's previous signing keys to its current key, oldest first.
// Each key is signed by its predecessor.
type Succession []successor

type successor struct {
	Signer    ed25519.PublicKey `json:"signer"`
	Signature []byte            `json:"signature"` // made by the previous key
}

// maxSuccessors limits the size of a header and the work needed to verify it.
const maxSuccessors = 8

func successorText(next ed25519.PublicKey) []byte {
	return append([]byte("holdfast.dev/backup-signer@v1\x00"), next...)
}

// Add returns the succession that results from rotating the current key to next.
func (s Succession) Add(current ed25519.PrivateKey, next ed25519.PublicKey) Succession {
	return append(slices.Clone(s), successor{next, ed25519.Sign(current, successorText(next))}).newest()
}

func (s Succession) newest() Succession { return s[max(0, len(s)-maxSuccessors):] }

// last returns the newest signing key that can be verified starting from known.
func (s Succession) last(known ed25519.PublicKey) ed25519.PublicKey {
	for _, next := range s.newest() {
		if len(known) == ed25519.PublicKeySize && len(next.Signer) == ed25519.PublicKeySize && ed25519.Verify(known, successorText(next.Signer), next.Signature) {
			known = next.Signer
		}
	}
	return known
}

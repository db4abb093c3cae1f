package backupfile

import (
	"crypto/ed25519"
	"slices"
)

// Succession leads from a cluster's former signers to the present one, oldest first: each has signed the key of the next.
type Succession []successor

type successor struct {
	Signer    ed25519.PublicKey `json:"signer"`
	Signature []byte            `json:"signature"` // by the one before
}

// mostSuccessors bounds headers, and the work of who reads them.
const mostSuccessors = 8

func successorText(next ed25519.PublicKey) []byte {
	return append([]byte("holdfast.dev/backup-signer@v1\x00"), next...)
}

// Add returns the succession after next has replaced present.
func (s Succession) Add(present ed25519.PrivateKey, next ed25519.PublicKey) Succession {
	return append(slices.Clone(s), successor{next, ed25519.Sign(present, successorText(next))}).newest()
}

func (s Succession) newest() Succession { return s[max(0, len(s)-mostSuccessors):] }

// last returns the newest signer that follows from a known one.
func (s Succession) last(known ed25519.PublicKey) ed25519.PublicKey {
	for _, next := range s.newest() {
		if len(known) == ed25519.PublicKeySize && len(next.Signer) == ed25519.PublicKeySize && ed25519.Verify(known, successorText(next.Signer), next.Signature) {
			known = next.Signer
		}
	}
	return known
}

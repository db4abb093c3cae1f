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

// InheritsSigner reports whether i has the signing key of earlier, or a key that has replaced it
// within maxSuccessors rotations. Like the headers, the result is not authenticated.
func (i *Info) InheritsSigner(earlier *Info) bool {
	if i.Founder != earlier.Founder {
		return false
	}
	s := i.Succession.newest()
	return i.Signer.Equal(earlier.Signer) ||
		slices.ContainsFunc(s, func(next successor) bool { return next.Signer.Equal(earlier.Signer) }) ||
		len(s) > 0 && s[0].signedBy(earlier.Signer) // the chain does not name the key that began it
}

func (s successor) signedBy(key ed25519.PublicKey) bool {
	return len(key) == ed25519.PublicKeySize && len(s.Signer) == ed25519.PublicKeySize && ed25519.Verify(key, successorText(s.Signer), s.Signature)
}

// last returns the newest signing key that can be verified starting from known.
func (s Succession) last(known ed25519.PublicKey) ed25519.PublicKey {
	for _, next := range s.newest() {
		if next.signedBy(known) {
			known = next.Signer
		}
	}
	return known
}

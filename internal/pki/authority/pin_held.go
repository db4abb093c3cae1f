package authority

import (
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/x509"

	"holdfast.dev/holdfast/internal/store/mvcc"
)

// A member's next key is pinned in the Raft log before it is written to the member's disk. A member
// that crashes between these steps restarts with its previous key, so the previous key stays pinned
// until the member has stored the next key.

func heldPinKey(member uint64) []byte { return append(pinKey(member), ".held"...) }

// HoldPin keeps the key of this member's stored peer certificate pinned while the member obtains a
// new certificate.
func (mc *MemberCertificates) HoldPin(ctx context.Context, stored *x509.Certificate) error {
	sum := sha256.Sum256(stored.RawSubjectPublicKeyInfo)
	return mc.space.Write(ctx, heldPinKey(mc.o.Member), sum[:])
}

// ReleasePin releases the pin held by HoldPin if the stored peer certificate is the most recently
// issued certificate.
func (mc *MemberCertificates) ReleasePin(ctx context.Context, stored *x509.Certificate) error {
	held, err := mc.space.Get(ctx, heldPinKey(mc.o.Member), true)
	if err != nil || held == nil {
		return err
	}
	last, err := mc.row(ctx, pinKey(mc.o.Member))
	if sum := sha256.Sum256(stored.RawSubjectPublicKeyInfo); err != nil || !bytes.Equal(last, sum[:]) {
		return err
	}
	return mc.remove(ctx, []*mvcc.KV{held})
}

func (mc *MemberCertificates) pinHeld(ctx context.Context, member uint64, key [sha256.Size]byte) bool {
	held, err := mc.space.Get(ctx, heldPinKey(member), true)
	return err == nil && held != nil && bytes.Equal(held.Value, key[:])
}

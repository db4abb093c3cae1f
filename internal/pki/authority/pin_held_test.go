package authority

import (
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"testing"

	"holdfast.dev/holdfast/internal/security/certs"
)

func TestHeldPin(t *testing.T) {
	t.Parallel()
	h, ctx := newHouse(t), t.Context()
	issue := func() *x509.Certificate {
		key, err := certs.GenerateKey(rand.Reader)
		h.check(err)
		chain, err := h.MemberCertificates.Issue(ctx, h.o.System, certs.Request{Profile: certs.PeerProfile, CommonName: "m", Hosts: []string{"m"}, Cluster: h.o.Cluster, Member: h.o.Member, Key: key.Public()})
		h.check(err)
		return chain[0]
	}
	pinned := func(c *x509.Certificate) bool {
		return h.MemberCertificates.Pinned(h.o.Member, sha256.Sum256(c.RawSubjectPublicKeyInfo))
	}
	stored := issue()
	h.check(h.MemberCertificates.HoldPin(ctx, stored))
	pathErr, next := issue(), issue()
	h.check(h.MemberCertificates.ReleasePin(ctx, stored))
	if !pinned(stored) || pinned(pathErr) || !pinned(next) {
		t.Errorf("stored %v, lost %v, next %v", pinned(stored), pinned(pathErr), pinned(next))
	}
	h.check(h.MemberCertificates.ReleasePin(ctx, next))
	if pinned(stored) || !pinned(next) {
		t.Errorf("after the next one is stored: former %v, next %v", pinned(stored), pinned(next))
	}
}

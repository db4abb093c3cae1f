package authority

import (
	"crypto/rand"
	"crypto/x509"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
)

func TestRenewalThatOverlapsAcceptUsesTheNewKeyIdentifier(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	n, err := h.Lifecycle.Create(t.Context(), h.admin, CreateRequest{Name: "web", Mode: pkitypes.ModeExternal})
	h.check(err)
	csr, err := x509.ParseCertificateRequest(n.Request)
	h.check(err)
	key, err := certs.GenerateKey(rand.Reader)
	h.check(err)
	src := certs.Source{Now: h.now, Rand: rand.Reader}
	root, err := certs.NewServicesRoot(src, key, 1, 10000*time.Hour)
	h.check(err)
	cert, err := certs.NewInternal(src, certs.Authority{Certificate: root, Signer: key}, csr.PublicKey, certs.DN{{Name: "commonName", Value: "web"}}, 5000*time.Hour, certs.Constraints{})
	h.check(err)
	n, err = h.Lifecycle.Accept(t.Context(), h.admin, "web", []*x509.Certificate{cert, root})
	h.check(err)

	// This is the CA as a renewal would have read it before Accept.
	stale, previous := *n, *cert
	previous.SubjectKeyId = []byte("previous")
	stale.Chain = []*x509.Certificate{&previous, root}
	h.revokeUnnoted(n, 1)
	h.check(h.CRLs.renewCRL(t.Context(), &stale))
	if got := h.edition(n, "web").lines; got != 1 {
		t.Errorf("the CRL has %d entries, want 1", got)
	}
}

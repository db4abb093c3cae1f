package authn

import (
	"crypto/x509"
	"testing"

	"holdfast.dev/holdfast/internal/security/policy"
)

func TestPanicInHandshakeClosesOnlyThatConnection(t *testing.T) {
	l := newLab(t)
	ca, env := makeAuthority(t, "CA"), l.env()
	env.Accepted = func(_ policy.Certificate, c *x509.Certificate) {
		if c.Subject.CommonName == "first" {
			panic("injected")
		}
	}
	s := l.stand(GateOptions{TLS: l.identityIn(l.mutual(ca), env)})
	if got := s.get(t, clientTLS(ca.Cert, nil, ca.leaf("first", nil)), false); got.err == nil {
		t.Error("the connection was served after its handshake panicked, want it closed")
	}
	l.log.await(t, "panic in a handshake", "injected")
	if got := s.get(t, clientTLS(ca.Cert, nil, ca.leaf("second", nil)), false); got.err != nil {
		t.Errorf("next connection: got %v, want a response", got.err)
	}
}

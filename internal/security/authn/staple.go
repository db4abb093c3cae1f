package authn

import (
	"crypto/tls"
	"crypto/x509"
	"time"
)

// staple is an OCSP answer about a certificate of this side.
type staple struct {
	leaf   *x509.Certificate
	answer []byte
	until  time.Time
}

// Staple has handshakes include an OCSP answer while leaf is this side's certificate, until the answer ends.
func (i *Identity) Staple(leaf *x509.Certificate, answer []byte, until time.Time) {
	i.staple.Store(&staple{leaf, answer, until})
}

// stapled returns the server certificate of m with its OCSP answer. It leaves out one that does not fit, which strict clients would refuse.
func (i *Identity) stapled(m *material) []tls.Certificate {
	s := i.staple.Load()
	if s == nil || !s.leaf.Equal(m.server[0].Leaf) || !i.env.Now().Before(s.until) {
		return m.server
	}
	c := m.server[0]
	c.OCSPStaple = s.answer
	return []tls.Certificate{c}
}

package authn

import (
	"crypto/tls"
	"crypto/x509"
	"time"
)

// staple is an OCSP response for one of this side's certificates.
type staple struct {
	leaf     *x509.Certificate
	response []byte
	until    time.Time
}

// Staple attaches an OCSP response to handshakes until the response expires or leaf is no longer
// this side's certificate.
func (i *Identity) Staple(leaf *x509.Certificate, answer []byte, until time.Time) {
	i.staple.Store(&staple{leaf, answer, until})
}

// stapled returns the server certificate of m with its OCSP response. An expired or mismatched OCSP
// response is omitted, because strict clients would reject the handshake.
func (i *Identity) stapled(m *material) []tls.Certificate {
	s := i.staple.Load()
	if s == nil || !s.leaf.Equal(m.server[0].Leaf) || !i.env.Now().Before(s.until) {
		return m.server
	}
	c := m.server[0]
	c.OCSPStaple = s.response
	return []tls.Certificate{c}
}

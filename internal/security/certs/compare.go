package certs

import (
	"bytes"
	"crypto/x509"
	"slices"
	"time"
)

// LifeTolerance covers the rounding of a certificate's lifetime, which renewals accumulate.
const LifeTolerance = time.Minute

// hasLife reports whether issuer can have issued c for the given lifetime, at or before now.
func hasLife(c, issuer *x509.Certificate, now time.Time, life time.Duration, renewal bool) bool {
	slack := LifeTolerance
	switch {
	case renewal && life >= day: // renewals accumulate the losses of the next case
		slack = min(life/10, day/2)
	case c.NotBefore.Equal(issuer.NotBefore): // a new issuer cannot backdate by the full hour
		slack = longBackdate
	}
	missing := life + longBackdate - c.NotAfter.Sub(c.NotBefore)
	return missing > -LifeTolerance && missing < slack && c.NotAfter.Sub(now) < life+LifeTolerance
}

// Difference names a property in which leaf differs from the certificate that Certify would issue
// for o, or returns "". It compares the lifetime only if o states one.
func (p *Policy) Difference(src Source, issuer *x509.Certificate, o Order, leaf *x509.Certificate, renewal bool) (string, error) {
	life := o.Life
	o.Life = 0 // the issuer may have less time left than when it issued leaf
	_, want, err := p.template(src, issuer, o)
	if err != nil {
		return "", err
	}
	subject, err := SubjectOf(leaf)
	if err != nil {
		return "", err
	}
	p = p.For(o.Form.Name)
	_, end := p.validity(src.Now, life)
	names := altNames{dns: leaf.DNSNames, ips: leaf.IPAddresses, emails: leaf.EmailAddresses, uris: leaf.URIs}.all()
	slices.Sort(names)
	slices.Sort(want.Names)
	switch {
	case !bytes.Equal(leaf.RawSubjectPublicKeyInfo, o.Request.RawSubjectPublicKeyInfo):
		return "key", nil
	case subject.String() != want.Subject.String():
		return "subject", nil
	case !slices.Equal(names, want.Names):
		return "list of hosts", nil
	case life > time.Duration(p.MaxLife), life != 0 && !hasLife(leaf, issuer, src.Now, end.Sub(src.Now), renewal):
		return "lifetime", nil
	}
	return "", nil
}

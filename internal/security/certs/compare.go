package certs

import (
	"bytes"
	"crypto/x509"
	"slices"
	"time"
)

// lifeTolerance covers the rounding of a certificate's lifetime, which renewals accumulate.
const lifeTolerance = time.Minute

// HasLife reports whether issuer has issued c for the given lifetime.
func HasLife(c, issuer *x509.Certificate, life time.Duration) bool {
	missing := life + longBackdate - c.NotAfter.Sub(c.NotBefore)
	if c.NotBefore.Equal(issuer.NotBefore) || life >= day {
		// A new issuer cannot backdate by the full hour, and renewals accumulate these losses.
		return missing > -lifeTolerance && missing < max(longBackdate, min(life/10, day/2))
	}
	return missing.Abs() < lifeTolerance
}

// Difference names a property in which leaf differs from the certificate that Certify would issue
// for o, or returns "". It compares the lifetime only if o states one.
func (p *Policy) Difference(src Source, issuer *x509.Certificate, o Order, leaf *x509.Certificate) (string, error) {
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
	case life > time.Duration(p.MaxLife), life != 0 && !HasLife(leaf, issuer, end.Sub(src.Now)):
		return "lifetime", nil
	}
	return "", nil
}

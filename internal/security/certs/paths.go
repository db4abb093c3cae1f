package certs

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"slices"
	"sync"
	"time"
)

// Paths caches the profiles for which one CA chain has been validated, so that Certify need not
// verify the chain's signatures for every certificate. The zero value is ready to use. Paths is
// safe for concurrent use.
type Paths struct {
	good sync.Map // keyed by Form.Usages
}

// check is a cached CheckPath for a leaf from Certify, whose signature crypto/x509 has just
// verified. For a leaf from Certify, the result depends only on usages, time and names. Names
// matter only if the chain has name constraints or the leaf has the same subject as a CA.
func (p *Paths) check(now time.Time, f Form, leaf *x509.Certificate, chain []*x509.Certificate) error {
	namesMatter := func(c *x509.Certificate) bool {
		return slices.Equal(c.RawSubject, leaf.RawSubject) || constrainsNames(c)
	}
	// The leaf's validity period lies within its issuer's.
	if p == nil || now.Before(leaf.NotBefore) || now.After(leaf.NotAfter) || slices.ContainsFunc(chain, namesMatter) {
		return CheckPath(now, leaf, chain)
	}
	if _, ok := p.good.Load(f.Usages()); ok {
		return checkAuthorityKeyID(leaf, chain[0])
	}
	err := CheckPath(now, leaf, chain)
	if err == nil {
		p.good.Store(f.Usages(), nil)
	}
	return err
}

// constrainsNames reports whether c has name constraints of any kind.
func constrainsNames(c *x509.Certificate) bool {
	return slices.ContainsFunc(c.Extensions, func(e pkix.Extension) bool { return e.Id.Equal(extensionID(30)) })
}

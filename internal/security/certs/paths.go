package certs

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"slices"
	"sync"
	"time"
)

// Paths remembers for which profiles one chain of authorities is good, so that Certify does not verify the chain's signatures for each
// certificate again. The zero value is ready, and is safe for concurrent use.
type Paths struct {
	good sync.Map // by Form.Usages
}

// check is CheckPath for a leaf of Certify, whose own signature crypto/x509 has just verified. Such leaves differ for CheckPath only in usages,
// time and names; and names matter only under name constraints, or if the subject is that of an authority.
func (p *Paths) check(now time.Time, f Form, leaf *x509.Certificate, chain []*x509.Certificate) error {
	namesMatter := func(c *x509.Certificate) bool {
		return slices.Equal(c.RawSubject, leaf.RawSubject) || slices.ContainsFunc(c.Extensions, func(e pkix.Extension) bool { return e.Id.Equal(extensionID(30)) })
	}
	// The leaf's dates lie within those of its issuer.
	if p == nil || now.Before(leaf.NotBefore) || now.After(leaf.NotAfter) || slices.ContainsFunc(chain, namesMatter) {
		return CheckPath(now, leaf, chain)
	}
	if _, ok := p.good.Load(f.Usages()); ok {
		return identified(leaf, chain[0])
	}
	err := CheckPath(now, leaf, chain)
	if err == nil {
		p.good.Store(f.Usages(), nil)
	}
	return err
}

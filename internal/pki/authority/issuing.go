package authority

import (
	"context"
	"crypto"
	"crypto/x509"
	"slices"
	"sync"

	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/store/caspace"
)

// issuingCache caches, by CA name, what all certificates of a CA have in common. Decoding a CA's
// row and verifying its chain takes longer than signing. The cached values are shared between
// requests and must not be modified.
type issuingCache struct {
	sync.Mutex
	cas    map[string]*CA           // valid while the CA's row has the same revision
	chains map[string]*issuingChain // valid while the CA has the same certificates
}

// issuingChain is the chain of a CA, together with values that depend only on the chain.
type issuingChain struct {
	all    []*x509.Certificate
	sent   []*x509.Certificate // excludes the root, which clients already have
	digest string              // digest of the CA's key
	paths  certs.Paths
}

// authority returns the CA for certs.Policy.Certify.
func (c *issuingChain) authority(key crypto.Signer) certs.Authority {
	return certs.Authority{Certificate: c.all[0], Signer: key, Above: c.all[1:], Paths: &c.paths}
}

// after returns the chain that the holder of leaf receives.
func (c *issuingChain) after(leaf *x509.Certificate) []*x509.Certificate {
	return slices.Concat([]*x509.Certificate{leaf}, c.sent)
}

// issuing is a cached Directory.Lookup for signing. It checks the revision of the CA's row on every
// call, so changes take effect immediately.
func (s *Signing) issuing(ctx context.Context, name string) (*CA, error) {
	cache := &s.issuingCache
	cache.Lock()
	known := cache.cas[name]
	cache.Unlock()
	if known != nil {
		kv, err := s.space.Get(ctx, authorityKey(name), false)
		if err != nil || caspace.Revision(kv) == known.revision {
			return known, err
		}
	}
	n, err := s.directory.Lookup(ctx, name)
	if err != nil || n.revision == 0 { // built-in issuers have no row
		return n, err
	}
	cache.Lock()
	defer cache.Unlock()
	cache.cas[name] = n
	return n, nil
}

// chainOf returns the chain of n, which must have a certificate. It compares the certificates byte
// for byte on every call, so it also serves the built-in issuers, which have no row.
func (s *Signing) chainOf(n *CA) *issuingChain {
	cache := &s.issuingCache
	cache.Lock()
	c := cache.chains[n.Name]
	cache.Unlock()
	if c != nil && slices.EqualFunc(c.all, n.Chain, (*x509.Certificate).Equal) {
		return c
	}
	c = &issuingChain{all: n.Chain, sent: slices.DeleteFunc(slices.Clone(n.Chain), certs.IsRoot), digest: certs.KeyDigest(n.Certificate())}
	cache.Lock()
	defer cache.Unlock()
	cache.chains[n.Name] = c
	return c
}

package authority

import (
	"context"
	"crypto/x509"
	"sync"

	"holdfast.dev/holdfast/internal/security/certs"
)

// issuing is a CA together with precomputed values that all of its certificates have in common. It
// is shared between requests and must not be modified.
type issuing struct {
	*CA
	digest string              // digest of the CA's key
	sent   []*x509.Certificate // the chain that is returned after the leaf
	paths  certs.Paths
}

// issuingCache caches the CAs that have signed certificates, by name. Decoding a CA's row and
// verifying its chain takes longer than signing.
type issuingCache struct {
	sync.Mutex
	byName map[string]*issuing
}

// issuing is a cached Directory.Lookup for signing. It checks the revision of the CA's row on every
// call, so changes take effect immediately.
func (s *Signing) issuing(ctx context.Context, name string) (*issuing, error) {
	cache := &s.issuingCache
	cache.Lock()
	known := cache.byName[name]
	cache.Unlock()
	if known != nil {
		kv, err := s.kv(ctx, authorityKey(name))
		if err != nil || revisionOf(kv) == known.revision {
			return known, err
		}
	}
	n, err := s.directory.Lookup(ctx, name)
	if err != nil {
		return nil, err
	}
	i := &issuing{CA: n}
	if n.Certificate() != nil {
		i.digest, i.sent = certs.KeyDigest(n.Certificate()), chainWithoutRoot(nil, n.Chain)[1:]
	}
	if n.revision != 0 { // built-in issuers have no row
		cache.Lock()
		defer cache.Unlock()
		if cache.byName == nil {
			cache.byName = map[string]*issuing{}
		}
		cache.byName[name] = i
	}
	return i, nil
}

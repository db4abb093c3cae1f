package authority

import (
	"context"
	"crypto/x509"
	"sync"

	"holdfast.dev/holdfast/internal/security/certs"
)

// issuing is an authority, with what is the same for all certificates that it signs. Requests share it, so nobody changes it.
type issuing struct {
	*Named
	digest string              // of its key
	sent   []*x509.Certificate // the certificates that follow a leaf
	paths  certs.Paths
}

// issuingCache has the authorities that have signed, by name. To read a row and verify its chain takes longer than to sign.
type issuingCache struct {
	sync.Mutex
	byName map[string]*issuing
}

// issuing is Lookup for signing. The row is read each time, so a change counts at once.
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
	i := &issuing{Named: n}
	if n.Certificate() != nil {
		i.digest, i.sent = certs.KeyDigest(n.Certificate()), below(nil, n.Chain)[1:]
	}
	if n.revision != 0 { // the cluster's own issuers have no row
		cache.Lock()
		defer cache.Unlock()
		if cache.byName == nil {
			cache.byName = map[string]*issuing{}
		}
		cache.byName[name] = i
	}
	return i, nil
}

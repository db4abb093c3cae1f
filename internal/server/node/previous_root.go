package node

import (
	"context"
	"time"

	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/server/bootstrap"
)

// keepPrevious gives the public port a certificate that chains to the previous root for as long as
// that root is retained for ACME, EST and cfssl clients. The key is kept only in memory, so each
// start creates a new key.
func (r *renewal) keepPrevious(ctx context.Context, now time.Time) error {
	issuer, pair := r.authority.ClusterIssuers.PreviousIssuer(), r.pki.previousPair()
	switch {
	case issuer == nil && pair.Chain == nil:
		return nil
	case issuer == nil:
		return r.pki.servePrevious(authn.Pair{})
	case pair.Chain != nil && pair.Chain[1].Equal(issuer) && (now.Before(renewAt(pair.Chain[0])) || pair.Chain[0].NotAfter.Equal(issuer.NotAfter)):
		return nil
	}
	key, err := certs.GenerateKey(r.env.Rand)
	if err != nil {
		return err
	}
	chain, err := r.authority.MemberCertificates.IssuePrevious(ctx, certs.Request{CommonName: r.config.Name, Hosts: bootstrap.Hosts(r.config), Key: key.Public()})
	if err != nil {
		return err
	}
	return r.pki.servePrevious(authn.Pair{Chain: chain, Key: key})
}

func (p *pki) previousPair() authn.Pair {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.previous
}

func (p *pki) servePrevious(pair authn.Pair) error {
	p.mu.Lock()
	p.previous = pair
	p.mu.Unlock()
	return p.ids.public.Replace(p.issued(authn.PublicSide))
}

package membercert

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
func (r *Renewal) keepPrevious(ctx context.Context, now time.Time) error {
	issuer, pair := r.Authority.ClusterIssuers.PreviousIssuer(), r.Certificates.previousPair()
	switch {
	case issuer == nil && pair.Chain == nil:
		return nil
	case issuer == nil:
		return r.Certificates.servePrevious(authn.Pair{})
	case pair.Chain != nil && pair.Chain[1].Equal(issuer) && (now.Before(authn.RenewAt(pair.Chain[0])) || pair.Chain[0].NotAfter.Equal(issuer.NotAfter)):
		return nil
	}
	key, err := certs.GenerateKey(r.Env.Rand)
	if err != nil {
		return err
	}
	chain, err := r.Authority.MemberCertificates.IssuePrevious(ctx, certs.Request{CommonName: r.Config.Name, Hosts: bootstrap.Hosts(r.Config), Key: key.Public()})
	if err != nil {
		return err
	}
	return r.Certificates.servePrevious(authn.Pair{Chain: chain, Key: key})
}

func (p *Certificates) previousPair() authn.Pair {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.previous
}

func (p *Certificates) servePrevious(pair authn.Pair) error {
	p.mu.Lock()
	p.previous = pair
	p.mu.Unlock()
	return p.TLS.Public.Replace(p.issued(authn.PublicSide))
}

package node

import "context"

// staple gives the ports for clients the present OCSP answer about their certificate. The responder signs a new one only when it is due, or after
// a revocation. Members need none of each other: they read the revocations themselves.
func (p *pki) staple(ctx context.Context) {
	chain := p.current().Serve.Chain
	answer, until, err := p.responder.Staple(ctx, chain[0], chain[1])
	if err != nil {
		p.log.Debug("there is no OCSP answer about this member's certificate", "error", err)
		return
	}
	for _, id := range p.ids.all() {
		id.Staple(chain[0], answer, until)
	}
}

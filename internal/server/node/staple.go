package node

import "context"

// staple gives the client-facing ports the current OCSP response for their certificate. The
// responder signs a new response only when the current response is due for renewal or after a
// revocation. Peers do not need stapled responses, because they read revocations from the state.
func (p *pki) staple(ctx context.Context) {
	chain := p.current().Serve.Chain
	answer, until, err := p.responder.Staple(ctx, chain[0], chain[1])
	if err != nil {
		p.log.Debug("failed to get an OCSP response for this member's certificate", "error", err)
		return
	}
	for _, id := range p.ids.all() {
		id.Staple(chain[0], answer, until)
	}
}

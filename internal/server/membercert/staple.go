package membercert

import "context"

// Staple gives the client-facing ports the current OCSP response for their certificate. The
// responder signs a new response only when the current response is due for renewal or after a
// revocation. Peers do not need stapled responses, because they read revocations from the state.
func (p *Certificates) Staple(ctx context.Context) {
	chain := p.Current().Serve.Chain
	answer, until, err := p.Responder.Staple(ctx, chain[0], chain[1])
	if err != nil {
		p.Log.Debug("failed to get an OCSP response for this member's certificate", "error", err)
		return
	}
	for _, id := range p.TLS.All() {
		id.Staple(chain[0], answer, until)
	}
}

package authn

import (
	"crypto/tls"

	"holdfast.dev/holdfast/internal/security/policy"
)

// GateCounts are totals since the start, and the number of pending handshakes.
type GateCounts struct {
	Accepted, Rejected, Overflow uint64 // Overflow: closed because too many handshakes were pending
	GRPC, Web, Peer, Agent       uint64 // passed to that server
	Stream                       uint64
	Pending                      int
}

// Counts returns totals.
func (g *Gate) Counts() GateCounts {
	return GateCounts{
		Accepted: g.counts.accepted.Load(), Rejected: g.counts.rejected.Load(), Overflow: g.counts.overflow.Load(),
		GRPC: g.routes[0].delivered.Load(), Web: g.routes[1].delivered.Load(), Peer: g.routes[2].delivered.Load(),
		Agent: g.routes[3].delivered.Load(), Stream: g.routes[4].delivered.Load(),
		Pending: g.admit.pending(),
	}
}

// pending returns how many connections have not finished their handshake.
func (a *admission) pending() int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.active + len(a.waiting)
}

// Holders returns the number of live connections whose other end presented cert.
func (r *Registry) Holders(cert policy.Certificate) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.byCert[cert])
}

// ClientConfig returns a configuration for one connection to t, for clients with their own dialer (an http.Transport, a gRPC client).
// The verification is that of Dial, but the connection is not in the registry. If changed files must take effect, call it again for each
// connection.
func (i *Identity) ClientConfig(t Target) *tls.Config {
	config := clientConfig(i.env.Now, i.settings, i.fresh(), func(cs tls.ConnectionState) error {
		want := t
		if want.Host == "" {
			want.Host = cs.ServerName
		}
		p, err := i.verifyServer(cs, want)
		if err == nil && p != nil {
			err = i.revoked(p)
		}
		return err
	})
	config.ServerName, config.NextProtos = t.Host, t.Protocols
	return config
}

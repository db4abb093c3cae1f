package authn

import (
	"context"
	"net"

	"holdfast.dev/holdfast/internal/base/wait"
)

// PlainTarget describes the server of an outgoing plaintext connection.
type PlainTarget struct {
	Network, Address string // "tcp" with host:port, or "unix" with a path
	Registry         *Registry
}

// DialPlain connects to a peer without TLS, as `holdfast etcd` does for http peer URLs. Neither end
// is authenticated, so any server at that address is treated as a member. The cluster's status
// reports plaintext peer traffic as an insecure setting.
func DialPlain(ctx context.Context, dialer *net.Dialer, t PlainTarget) (net.Conn, error) {
	if dialer == nil {
		dialer = &net.Dialer{}
	}
	raw, err := wait.DialWith(ctx, dialer, t.Network, t.Address)
	if err != nil {
		return nil, err
	}
	c := &conn{Conn: raw, registry: t.Registry, budget: -1}
	c.live = Live{Side: PeerSide, Outbound: true, Principal: unauthenticatedPeer(), Remote: c.RemoteAddr()}
	t.Registry.add(c)
	return c, nil
}

package authn

import (
	"errors"
	"time"

	"holdfast.dev/holdfast/internal/base/fdlimit"
	"holdfast.dev/holdfast/internal/security/policy"
)

var errNoDescriptors = errors.New("the remaining file descriptors are reserved; raise the limit on open files (LimitNOFILE, or ulimit -n)")

// shortageLasts is how long a shortage of descriptors is reported after a client has met it.
const shortageLasts = 30 * time.Second

// takesReserve reports whether a new connection has a descriptor that it must not keep even for
// its handshake.
func (g *Gate) takesReserve(c *conn) bool {
	limit, n := g.options.descriptors(), fdlimit.Number(c.Conn)
	if g.options.Side == PeerSide || g.options.Local != nil {
		return n >= limit.Members()
	}
	return n >= limit.Operators()
}

// checkClientShare rejects an identified client if the clients' descriptors are used up. An admin
// is still accepted, and can therefore ask for the status.
func (g *Gate) checkClientShare(c *conn, to *route) error {
	o, who := &g.options, c.live.Principal
	client := o.Side == ClientSide || o.Side == DiscoverySide || o.Side == SigningSide || to == g.Agent()
	if !client || fdlimit.Number(c.Conn) < o.descriptors().Clients() {
		return nil
	}
	if who.Kind() != policy.Nobody && !who.IsPasswordClient() { // a stranger must not cause a problem in the status
		o.Registry.shortage.Store(new(o.Now()))
	}
	if who.Role() == policy.RoleAdmin {
		return nil
	}
	return errNoDescriptors
}

// ShortOfDescriptors reports whether a client has recently found the clients' descriptors used up.
func (r *Registry) ShortOfDescriptors(now time.Time) bool {
	at := r.shortage.Load()
	return at != nil && now.Sub(*at).Abs() < shortageLasts
}

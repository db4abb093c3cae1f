package authn

import (
	"errors"
	"time"

	"holdfast.dev/holdfast/internal/base/fdlimit"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/security/usage"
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

// checkClientShare rejects an identified client if the clients' descriptors are used up, and a
// caller with many connections somewhat earlier. An admin is still accepted, and can therefore ask
// for the status.
func (g *Gate) checkClientShare(c *conn, to *route) error {
	o, who := &g.options, c.live.Principal
	client := o.Side == ClientSide || o.Side == DiscoverySide || o.Side == SigningSide || to == g.Agent()
	if !client {
		return nil
	}
	limit := o.descriptors()
	left := limit.Clients() - fdlimit.Number(c.Conn)
	if left > limit.Many() || left > 0 && (who.Role() == policy.RoleAdmin || !o.Registry.isRefusedFirst(c, limit.Many())) {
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

// isRefusedFirst reports whether the caller of c has more than many connections, and at least half
// as many as any other caller. The second condition also stops two callers that leak at the same time.
func (r *Registry) isRefusedFirst(c *conn, many int) bool {
	r.mu.Lock()
	own := r.byCaller[c.live.caller()]
	r.mu.Unlock()
	if own <= many {
		return false
	}
	_, most := r.MostConnections()
	return 2*own >= most
}

// MostConnections returns the caller with the most connections, and their number.
func (r *Registry) MostConnections() (caller usage.Caller, most int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for c, n := range r.byCaller {
		if n > most {
			caller, most = c, n
		}
	}
	return caller, most
}

// countLocked updates byCaller. It omits the public ports, which have their own limit.
func (r *Registry) countLocked(c *conn, delta int) {
	if c.live.Side.Unauthenticated() {
		return
	}
	caller := c.usage.Caller()
	if r.byCaller[caller] += delta; r.byCaller[caller] == 0 {
		delete(r.byCaller, caller)
	}
}

// ShortOfDescriptors reports whether a client has recently found the clients' descriptors used up.
func (r *Registry) ShortOfDescriptors(now time.Time) bool {
	at := r.shortage.Load()
	return at != nil && now.Sub(*at).Abs() < shortageLasts
}

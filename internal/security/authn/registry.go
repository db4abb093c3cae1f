package authn

import (
	"crypto/x509/pkix"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/security/usage"
)

// Registry tracks every live connection accepted by a gate or opened by Identity.Dial, indexed by
// the peer's certificates. It is safe for concurrent use.
type Registry struct {
	mu     sync.Mutex
	conns  map[*conn]struct{}
	byCert map[policy.Certificate]map[*conn]struct{}
	expiry time.Time     // lower bound on the expiry of client certificates; zero if there are none
	sooner chan struct{} // signaled when expiry moves to an earlier time

	usage    *usage.Table
	byCaller map[usage.Caller]int // connections of clients, as their handshakes identify them; guarded by mu

	passwordClients atomic.Int64              // number of connections whose principal is a password client
	shortage        atomic.Pointer[time.Time] // see ShortOfDescriptors
}

// Live describes one live connection.
type Live struct {
	Side         Side
	Outbound     bool // dialed by this member
	Principal    policy.Principal
	Certificates []policy.Certificate // leaf first, then the intermediates; empty without a certificate
	Member       uint64               // member ID in the certificate, or 0
	Expired      bool                 // expired certificate accepted for its pinned key; valid only for Raft and renewal
	Removed      bool                 // revoked certificate of a removed member; valid only for the removal notice
	Subject      pkix.Name            // subject of the peer's certificate
	Until        time.Time            // expiry of the peer's certificate; not set for outgoing connections
	Remote       net.Addr
}

// NewRegistry returns an empty registry.
func NewRegistry() *Registry {
	return &Registry{
		conns: map[*conn]struct{}{}, byCert: map[policy.Certificate]map[*conn]struct{}{}, sooner: make(chan struct{}, 1),
		usage: usage.NewTable(), byCaller: map[usage.Caller]int{},
	}
}

// Usage returns the counters of the callers on the registry's connections.
func (r *Registry) Usage() *usage.Table { return r.usage }

// Cut closes every live connection whose peer presented cert as a leaf or an intermediate. It
// returns the number of connections closed.
func (r *Registry) Cut(cert policy.Certificate) int {
	r.mu.Lock()
	victims := slices.Collect(maps.Keys(r.byCert[cert]))
	r.mu.Unlock()
	return closeAll(victims)
}

// CutAll closes every live connection for which match returns true, and returns the number closed.
// match must not call the registry.
func (r *Registry) CutAll(match func(Live) bool) int {
	return r.cut(func(c *conn) bool { return match(c.live) })
}

// cutExpired implements CloseExpired and returns the connections that it closed. Member connections
// stay open, because members need these connections to renew their certificates. The call is
// inexpensive unless a certificate has expired.
func (r *Registry) cutExpired(now time.Time) (cut []Live) {
	var victims []*conn
	r.mu.Lock()
	if !r.expiry.IsZero() && now.After(r.expiry) {
		r.expiry = time.Time{}
		for c := range r.conns {
			if c.live.isClient() && now.After(c.live.Until) {
				victims, cut = append(victims, c), append(cut, c.live)
			} else {
				r.noteExpiryLocked(c)
			}
		}
	}
	r.mu.Unlock()
	closeAll(victims)
	return cut
}

// isClient reports whether l is an incoming connection from a client with a certificate.
func (l *Live) isClient() bool {
	return !l.Outbound && l.Principal.Kind() == policy.Holder && len(l.Certificates) > 0
}

func (r *Registry) noteExpiryLocked(c *conn) {
	if c.live.isClient() && (r.expiry.IsZero() || c.live.Until.Before(r.expiry)) {
		r.expiry = c.live.Until
		wait.Signal(r.sooner)
	}
}

// ExpiresBefore reports whether the certificate of a connected client may expire before t. The
// channel receives when a new connection may have changed the result. It supports one receiver.
func (r *Registry) ExpiresBefore(t time.Time) (expires bool, changed <-chan struct{}) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return !r.expiry.IsZero() && r.expiry.Before(t), r.sooner
}

// CloseExpired closes the connections of clients whose certificate has expired, and logs each
// certificate. It returns one connection for each certificate.
func (r *Registry) CloseExpired(now time.Time, log *slog.Logger) (closed []Live) {
	logged := map[policy.Certificate]bool{}
	for _, l := range r.cutExpired(now) {
		if c := l.Certificates[0]; !logged[c] {
			logged[c], closed = true, append(closed, l)
			log.Info("closed the connections that used an expired certificate", "subject", l.Subject.String(), "serial", c.Serial, "remote-addr", l.Remote.String())
		}
	}
	return closed
}

func (r *Registry) cut(match func(*conn) bool) int {
	r.mu.Lock()
	all := slices.Collect(maps.Keys(r.conns))
	r.mu.Unlock()
	victims := slices.DeleteFunc(all, func(c *conn) bool { return !match(c) })
	return closeAll(victims)
}

// Count returns the number of live connections.
func (r *Registry) Count() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.conns)
}

// Incoming returns the live incoming connections that presented a certificate.
func (r *Registry) Incoming() (all []Live) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for c := range r.conns {
		if !c.live.Outbound && len(c.live.Certificates) > 0 {
			all = append(all, c.live)
		}
	}
	return all
}

// closeAll closes the sockets directly, without sending a TLS close_notify, which could block.
func closeAll(conns []*conn) int {
	for _, c := range conns {
		c.Close()
	}
	return len(conns)
}

// add registers c unless it is already closed. c.live must not be modified afterwards.
func (r *Registry) add(c *conn) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if c.closed.Load() {
		return
	}
	if r.conns[c] = struct{}{}; c.live.Principal.IsPasswordClient() {
		r.passwordClients.Add(1)
	}
	r.noteExpiryLocked(c)
	if !c.live.Outbound && c.live.Principal.Kind() != policy.Member {
		c.usage = r.usage.Connect(c.live.caller())
		r.countLocked(c, 1)
	}
	for _, cert := range c.live.Certificates {
		m := r.byCert[cert]
		if m == nil {
			m = map[*conn]struct{}{}
			r.byCert[cert] = m
		}
		m[c] = struct{}{}
	}
}

func (r *Registry) remove(c *conn) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, ok := r.conns[c]; !ok {
		return // never registered; its handshake may still be writing c.live
	}
	if delete(r.conns, c); c.live.Principal.IsPasswordClient() {
		r.passwordClients.Add(-1)
	}
	if c.usage != nil {
		c.usage.Close()
		r.countLocked(c, -1)
	}
	for _, cert := range c.live.Certificates {
		delete(r.byCert[cert], c)
		if len(r.byCert[cert]) == 0 {
			delete(r.byCert, cert)
		}
	}
}

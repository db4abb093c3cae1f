package authn

import (
	"crypto/x509/pkix"
	"log/slog"
	"net"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/security/policy"
)

// Registry holds every live connection that a gate has accepted or Identity.Dial has made, by the certificates of the other end. It is safe
// for concurrent use.
type Registry struct {
	mu     sync.Mutex
	conns  map[*conn]struct{}
	byCert map[policy.Certificate]map[*conn]struct{}
	expiry time.Time // no client's certificate expires before it; zero: there is no such client
}

// Live describes one live connection.
type Live struct {
	Side         Side
	Outbound     bool // dialled by this member
	Principal    policy.Principal
	Certificates []policy.Certificate // leaf first, then the intermediates; empty without a certificate
	Member       uint64               // the member that the certificate names; 0: none
	Expired      bool                 // the certificate has expired and was accepted because its key is pinned: only for Raft and renewal
	Dismissed    bool                 // the certificate is revoked because its member was removed: the connection is only for telling it so
	Subject      pkix.Name            // of the other end's certificate
	Until        time.Time            // when the other end's certificate expires; not set for outgoing connections
	Remote       net.Addr
}

// NewRegistry returns an empty registry.
func NewRegistry() *Registry {
	return &Registry{conns: map[*conn]struct{}{}, byCert: map[policy.Certificate]map[*conn]struct{}{}}
}

// Cut closes every live connection whose other end presented cert, as leaf or as intermediate, and returns their number.
func (r *Registry) Cut(cert policy.Certificate) int {
	r.mu.Lock()
	victims := make([]*conn, 0, len(r.byCert[cert]))
	for c := range r.byCert[cert] {
		victims = append(victims, c)
	}
	r.mu.Unlock()
	return closeAll(victims)
}

// CutAll closes every live connection for which match returns true, and returns their number. match must not call the registry.
func (r *Registry) CutAll(match func(Live) bool) int {
	return r.cut(func(c *conn) bool { return match(c.live) })
}

// cutExpired does the work of CloseExpired, and returns the connections that it has closed.
// Members keep theirs: a member renews its certificate over them. A call is cheap unless one is due.
func (r *Registry) cutExpired(now time.Time) (cut []Live) {
	var victims []*conn
	r.mu.Lock()
	if !r.expiry.IsZero() && now.After(r.expiry) {
		r.expiry = time.Time{}
		for c := range r.conns {
			if c.live.ofClient() && now.After(c.live.Until) {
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

// ofClient reports whether a client has made the connection with a certificate.
func (l *Live) ofClient() bool { return !l.Outbound && l.Principal.Kind() == policy.Holder }

func (r *Registry) noteExpiryLocked(c *conn) {
	if c.live.ofClient() && (r.expiry.IsZero() || c.live.Until.Before(r.expiry)) {
		r.expiry = c.live.Until
	}
}

// CloseExpired closes the connections of clients whose certificate has expired, and logs each certificate.
func (r *Registry) CloseExpired(now time.Time, log *slog.Logger) {
	logged := map[policy.Certificate]bool{}
	for _, l := range r.cutExpired(now) {
		if c := l.Certificates[0]; !logged[c] {
			logged[c] = true
			log.Info("closed the connections of an expired certificate", "subject", l.Subject.String(), "serial", c.Serial, "remote-addr", l.Remote.String())
		}
	}
}

func (r *Registry) cut(match func(*conn) bool) int {
	r.mu.Lock()
	all := make([]*conn, 0, len(r.conns))
	for c := range r.conns {
		all = append(all, c)
	}
	r.mu.Unlock()
	victims := all[:0]
	for _, c := range all {
		if match(c) {
			victims = append(victims, c)
		}
	}
	return closeAll(victims)
}

// Count returns the number of live connections, and how many of them hold a certificate.
func (r *Registry) Count() (all, certified int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for c := range r.conns {
		if len(c.live.Certificates) > 0 {
			certified++
		}
	}
	return len(r.conns), certified
}

// Incoming returns the live connections that clients have made with a certificate.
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

// closeAll closes the sockets themselves, without a TLS close_notify, because that could block.
func closeAll(conns []*conn) int {
	for _, c := range conns {
		c.Close()
	}
	return len(conns)
}

// add adds c, unless it is already closed. c.live must not change any more.
func (r *Registry) add(c *conn) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if c.closed.Load() {
		return
	}
	r.conns[c] = struct{}{}
	r.noteExpiryLocked(c)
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
		return // it was never added, and its handshake may still be writing c.live
	}
	delete(r.conns, c)
	for _, cert := range c.live.Certificates {
		if m := r.byCert[cert]; m != nil {
			delete(m, c)
			if len(m) == 0 {
				delete(r.byCert, cert)
			}
		}
	}
}

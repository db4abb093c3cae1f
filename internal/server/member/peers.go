package member

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/listeners"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/replica"
)

// Peers holds the listeners and servers for connections from other members.
type Peers struct {
	Cluster uint64
	Secured bool // certificates identify members; true under `holdfast server`
	Life    *Lifetime

	Gates []*authn.Gate
	Joint *listeners.MultiListener
	web   *http.Server             // serves members that have no log yet, as in etcd; nil under `holdfast server`
	RPC   *listeners.MultiListener // the agents' RPC, only under `holdfast server`
	work  sync.WaitGroup
}

// Bind opens the peer sockets.
func (p *Peers) Bind(ctx context.Context, b listeners.Binder, c *config.Config, id *authn.Identity) error {
	o := authn.GateOptions{Side: authn.PeerSide, Routes: authn.ServePeer, TLS: id, Open: !p.Secured}
	if o.Open {
		o.Routes |= authn.ServeWeb
	} else {
		o.Routes |= authn.ServeAgent
	}
	var err error
	if p.Gates, err = b.Bind(ctx, c.Listen.Peer.Strings(), o); err != nil {
		return err
	}
	p.Joint = listeners.Join(listeners.RoutesOf(p.Gates, (*authn.Gate).Peer))
	if p.Secured {
		p.RPC = listeners.Join(listeners.RoutesOf(p.Gates, (*authn.Gate).Agent))
	}
	return nil
}

// Serve starts the gates. If web is not nil, it serves the members that have no log yet.
func (p *Peers) Serve(web http.Handler) {
	if web != nil {
		p.web = &http.Server{Handler: web, ConnContext: authn.ConnContext, ReadHeaderTimeout: 5 * time.Second, ErrorLog: listeners.DebugLogger(p.Life.Log)}
	}
	for _, g := range p.Gates {
		p.work.Go(func() { p.Life.WatchGate(g.Serve()) })
		if p.web != nil {
			p.work.Go(func() { p.Life.WatchWeb(p.web.Serve(g.Web())) })
		}
	}
}

// Close closes the sockets and waits for their servers.
func (p *Peers) Close() error {
	var errs []error
	for _, g := range p.Gates {
		errs = append(errs, listeners.IgnoreClosed(g.Close()))
	}
	if p.Joint != nil {
		errs = append(errs, listeners.IgnoreClosed(p.Joint.Close()))
	}
	if p.RPC != nil {
		errs = append(errs, listeners.IgnoreClosed(p.RPC.Close()))
	}
	if p.web != nil {
		errs = append(errs, p.web.Close())
	}
	p.work.Wait()
	return errors.Join(errs...)
}

// Identify returns the principal of a peer connection. Under `holdfast server` the certificate must
// contain the cluster ID and the member ID. etcd's certificates contain neither ID, so under
// `holdfast etcd` every peer that passes the gate is trusted.
func (p *Peers) Identify(c net.Conn, member uint64) (policy.Principal, error) {
	live, ok := authn.Inspect(c)
	if !ok {
		return policy.Principal{}, errors.New("the connection did not come from an authenticating listener")
	}
	cluster, named, ok := authn.PeerIdentity(c)
	switch {
	case ok && live.Removed && cluster == p.Cluster && named == member:
		return policy.Principal{}, replica.ErrRemoved
	case ok && (cluster != p.Cluster || named != member):
		return policy.Principal{}, fmt.Errorf("the peer's certificate is for member %x of cluster %x, but the peer claims to be %x", named, cluster, member)
	case !ok && p.Secured:
		return policy.Principal{}, errors.New("the peer's certificate is not a member certificate")
	case live.Principal.Kind() != policy.Member:
		return policy.Principal{}, errors.New("the caller is not a peer")
	}
	return live.Principal, nil
}

// BindForOffer serves web at the peer URLs, behind the same gates that a running member uses.
func (p *Peers) BindForOffer(ctx context.Context, b listeners.Binder, c *config.Config, id *authn.Identity, web http.Handler) (err error) {
	if p.Gates, err = b.Bind(ctx, c.Listen.Peer.Strings(), authn.GateOptions{Side: authn.PeerSide, Routes: authn.ServeWeb, TLS: id, Open: true}); err == nil {
		p.Serve(web)
	}
	return err
}

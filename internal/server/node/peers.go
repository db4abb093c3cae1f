package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync"
	"syscall"
	"time"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/listeners"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/replica"
)

// peerSide holds the listeners and servers for connections from other members.
type peerSide struct {
	cluster uint64
	secured bool // certificates identify members; true under `holdfast server`
	life    *lifetime

	gates []*authn.Gate
	joint *listeners.MultiListener
	web   *http.Server             // serves members that have no log yet, as in etcd; nil under `holdfast server`
	rpc   *listeners.MultiListener // the agents' RPC, only under `holdfast server`
	work  sync.WaitGroup
}

// bind opens the peer sockets.
func (p *peerSide) bind(ctx context.Context, b listeners.Binder, c *config.Config, id *authn.Identity) error {
	o := authn.GateOptions{Side: authn.PeerSide, Routes: authn.ServePeer, TLS: id, Open: c.Mode == config.ModeEtcd}
	if o.Open {
		o.Routes |= authn.ServeWeb
	}
	if p.secured {
		o.Routes |= authn.ServeAgent
	}
	var err error
	if p.gates, err = b.Bind(ctx, c.Listen.Peer.Strings(), o); err != nil {
		return err
	}
	p.joint = listeners.Join(listeners.RoutesOf(p.gates, (*authn.Gate).Peer))
	if p.secured {
		p.rpc = listeners.Join(listeners.RoutesOf(p.gates, (*authn.Gate).Agent))
	}
	return nil
}

// listenConfig returns a ListenConfig with the configured socket options.
func listenConfig(c *config.Config) *net.ListenConfig {
	reusePort, reuseAddress := c.Listen.ReusePort, c.Listen.ReuseAddress
	if !reusePort && !reuseAddress {
		return nil
	}
	return &net.ListenConfig{Control: func(network, _ string, raw syscall.RawConn) error {
		if network == "unix" {
			return nil
		}
		var inner error
		err := raw.Control(func(fd uintptr) { inner = setReuse(fd, reusePort, reuseAddress) })
		return errors.Join(err, inner)
	}}
}

// serve starts the gates. If web is not nil, it serves the members that have no log yet.
func (p *peerSide) serve(web http.Handler) {
	if web != nil {
		p.web = &http.Server{Handler: web, ConnContext: authn.ConnContext, ReadHeaderTimeout: 5 * time.Second, ErrorLog: listeners.DebugLogger(p.life.log)}
	}
	for _, g := range p.gates {
		p.work.Go(func() { p.life.watchGate(g.Serve()) })
		if p.web != nil {
			p.work.Go(func() { p.life.watchWeb(p.web.Serve(g.Web())) })
		}
	}
}

func (p *peerSide) close() error {
	var errs []error
	for _, g := range p.gates {
		errs = append(errs, listeners.IgnoreClosed(g.Close()))
	}
	if p.joint != nil {
		errs = append(errs, listeners.IgnoreClosed(p.joint.Close()))
	}
	if p.rpc != nil {
		errs = append(errs, listeners.IgnoreClosed(p.rpc.Close()))
	}
	if p.web != nil {
		errs = append(errs, p.web.Close())
	}
	p.work.Wait()
	return errors.Join(errs...)
}

// identify returns the principal of a peer connection. Under `holdfast server` the certificate must
// contain the cluster ID and the member ID. etcd's certificates contain neither ID, so under
// `holdfast etcd` every peer that passes the gate is trusted.
func (p *peerSide) identify(c net.Conn, member uint64) (policy.Principal, error) {
	live, ok := authn.Inspect(c)
	if !ok {
		return policy.Principal{}, errors.New("the connection did not come from an authenticating listener")
	}
	cluster, named, ok := authn.PeerIdentity(c)
	switch {
	case ok && live.Removed && cluster == p.cluster && named == member:
		return policy.Principal{}, replica.ErrRemoved
	case ok && (cluster != p.cluster || named != member):
		return policy.Principal{}, fmt.Errorf("the peer's certificate is for member %x of cluster %x, but the peer claims to be %x", named, cluster, member)
	case !ok && p.secured:
		return policy.Principal{}, errors.New("the peer's certificate is not a member certificate")
	case live.Principal.Kind() != policy.Member:
		return policy.Principal{}, errors.New("the caller is not a peer")
	}
	return live.Principal, nil
}

var errPeerCertExpired = fault.New(fault.Unavailable, "the certificate of the calling member has expired").WithHint("the calling member renews its certificate automatically once the cluster has a leader; if the error persists, check for clock skew between the members")

// permitCall restricts a member with an expired certificate to the calls that it needs for renewal:
// finding its peers, getting a snapshot and a vote, and decrypting the issuer's key. A member with
// an expired certificate cannot forward client requests.
func permitCall(c net.Conn, method string) error {
	if method == methodReport || method == methodSecret || core.NeededForCatchUp(method) || !authn.Unrenewed(c) {
		return nil
	}
	return errPeerCertExpired
}

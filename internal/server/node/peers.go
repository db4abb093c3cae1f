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

// peerSide contains the connections between this member and the others.
type peerSide struct {
	cluster uint64
	secured bool // the certificate of a member names it: under `holdfast server`
	life    *lifetime

	gates []*authn.Gate
	joint *listeners.Joint
	web   *http.Server     // answers members without a log, as etcd does; nil under `holdfast server`
	rpc   *listeners.Joint // the agents' RPC, only under `holdfast server`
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

// serve starts the gates. web answers members without a log; nil: nobody does.
func (p *peerSide) serve(web http.Handler) {
	if web != nil {
		p.web = &http.Server{Handler: web, ConnContext: authn.ConnContext, ReadHeaderTimeout: 5 * time.Second, ErrorLog: listeners.Quiet(p.life.log)}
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

// identify returns the principal of a peer connection. Under `holdfast server` the certificate must contain the ids of the cluster and the member.
// etcd's certificates contain neither, so there every peer that has passed the gate is trusted.
func (p *peerSide) identify(c net.Conn, member uint64) (policy.Principal, error) {
	live, ok := authn.Inspect(c)
	if !ok {
		return policy.Principal{}, errors.New("the connection did not come through a gate")
	}
	cluster, named, ok := authn.PeerIdentity(c)
	switch {
	case ok && live.Dismissed && cluster == p.cluster && named == member:
		return policy.Principal{}, replica.ErrRemoved
	case ok && (cluster != p.cluster || named != member):
		return policy.Principal{}, fmt.Errorf("its certificate names member %x of cluster %x, it says it is %x", named, cluster, member)
	case !ok && p.secured:
		return policy.Principal{}, errors.New("its certificate is not that of a member")
	case live.Principal.Kind() != policy.Member:
		return policy.Principal{}, errors.New("it is not a peer")
	}
	return live.Principal, nil
}

var errUnrenewed = fault.New(fault.Unavailable, "the certificate of the calling member has expired").WithHint("it renews it by itself once the cluster has a leader; if it does not, compare the members' clocks")

// permitCall leaves a member whose certificate has expired the calls that it needs to renew it: to find the others, to get a whole state and a
// vote, and to open the issuer's key. It cannot ask in the name of clients.
func permitCall(c net.Conn, method string) error {
	if method == methodReport || method == methodSecret || core.CatchesUp(method) || !authn.Unrenewed(c) {
		return nil
	}
	return errUnrenewed
}

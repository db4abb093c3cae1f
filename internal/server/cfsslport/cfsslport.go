package cfsslport

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/listeners"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/adminapi"
	"holdfast.dev/holdfast/internal/server/bootstrap"
	"holdfast.dev/holdfast/internal/server/member"
)

// Server serves named CAs over the CFSSL protocol. Each CA has its own URLs, because the client (a
// Docker swarm) only accepts a server certificate from that same CA. A URL is opened as soon as its
// CA exists.
type Server struct {
	member.Runtime
	Admin     *adminapi.API
	Authority *authority.Authority
	Binder    listeners.Binder
	Authn     authn.Env

	listeners []*signingListener
	work      sync.WaitGroup
}

// signingListener is the endpoint of one CA.
type signingListener struct {
	name     string
	urls     config.URLs
	identity *authn.Identity // nil until it has a certificate
	renew    time.Time
	server   authn.Pair
	callers  string // key digests of the accepted client CAs, this CA first
	waiting  string // the last logged reason why it is not open
	gates    []*authn.Gate
	webs     []*http.Server
}

// signingCheckInterval is how often to check for new CAs, certificates due for renewal, and
// migrating swarms.
const signingCheckInterval = 2 * time.Second

// Run keeps the endpoints open until the member stops.
func (s *Server) Run() {
	for name, urls := range s.Config.Listen.CFSSL {
		s.listeners = append(s.listeners, &signingListener{name: name, urls: urls})
	}
	defer s.close()
	if !s.Life.AwaitReady() {
		return
	}
	for range wait.NowAndEvery(s.Life.Ctx, signingCheckInterval) {
		for _, d := range s.listeners {
			s.keep(d)
		}
	}
}

// keep opens an endpoint, renews its certificate, and admits the managers of a swarm that is
// migrating to the CA.
func (s *Server) keep(d *signingListener) {
	ctx, cancel := context.WithTimeout(s.Life.Ctx, 10*time.Second)
	defer cancel()
	err := s.open(ctx, d)
	if err == nil || s.Life.Ctx.Err() != nil {
		return
	}
	if text := err.Error(); text != d.waiting {
		d.waiting = text
		s.Env.Log.Warn("cannot serve a CA over CFSSL yet", "authority", d.name, "urls", d.urls.String(), "error", err)
	}
}

func (s *Server) open(ctx context.Context, d *signingListener) error {
	if err := s.certify(ctx, d); err != nil || d.gates != nil {
		return err
	}
	gates, err := s.Binder.Bind(ctx, d.urls.Strings(), authn.GateOptions{Side: authn.SigningSide, Routes: authn.ServeWeb, TLS: d.identity})
	if err != nil {
		return err
	}
	d.gates, d.waiting = gates, ""
	h := s.Admin.CFSSLHandler(d.name, authn.SubjectFromContext)
	for _, g := range gates {
		web := member.NewWebServer(h, authn.PublicSide, s.Config, s.Env.Log) // use the limits for unauthenticated clients
		d.webs = append(d.webs, web)
		s.work.Go(func() { s.Life.WatchWeb(web.Serve(g.Web())) })
		s.work.Go(func() { s.Life.WatchGate(g.Serve()) })
	}
	s.Env.Log.Info("serving a certificate authority over CFSSL", "authority", d.name, "urls", d.urls.String())
	return nil
}

// certify gets a certificate for d unless its current certificate is still usable. Reusing the
// certificate prevents an endpoint whose port is in use from requesting a certificate on every
// attempt.
func (s *Server) certify(ctx context.Context, d *signingListener) error {
	named, roots, err := s.Authority.Swarms.SwarmIssuers(ctx, d.name)
	if err != nil {
		if errors.Is(err, pkitypes.ErrNoSuchAuthority) {
			err = fmt.Errorf("%w; create it with `holdfast ca create %s`", err, d.name)
		}
		return err
	}
	own := named.Certificate()
	if own == nil {
		return fmt.Errorf("the CA is waiting for its certificate; install it with `holdfast ca accept %s`", d.name)
	}
	issuers, callers := []authn.Issuer{}, ""
	for _, c := range append([]*x509.Certificate{own}, roots...) {
		issuers, callers = append(issuers, authn.Issuer{Certificate: c, Role: policy.RoleNone}), callers+certs.KeyDigest(c)+" "
	}
	good := d.identity != nil && s.Env.Now().Before(d.renew)
	if good && callers == d.callers {
		return nil
	}
	issued := &authn.Issued{Cluster: s.ClusterID(), Server: d.server, Issuers: issuers}
	if !good || !strings.HasPrefix(d.callers, certs.KeyDigest(own)+" ") {
		if issued.Server, err = s.issue(ctx, d); err != nil {
			return err
		}
	}
	if d.identity != nil {
		err = d.identity.Replace(issued)
	} else {
		c := s.Config.TLS
		d.identity, err = authn.New(authn.Config{Side: authn.SigningSide, Issued: issued, MinVersion: c.MinVersion, MaxVersion: c.MaxVersion}, s.Authn)
	}
	if err == nil {
		d.renew, d.callers, d.server = authn.RenewAt(issued.Server.Chain[0]), callers, issued.Server
	}
	return err
}

// issue issues a certificate for the endpoint from the CA that it serves. The new key is kept only
// in memory.
func (s *Server) issue(ctx context.Context, d *signingListener) (pair authn.Pair, err error) {
	key, err := certs.GenerateKey(s.Env.Rand)
	if err != nil {
		return pair, err
	}
	hosts := bootstrap.HostsOf(d.urls)
	subject := certs.DN{{Name: "commonName", Value: s.Config.Name}}
	csr, err := certs.NewLeafRequest(certs.Source{Now: s.Env.Now(), Rand: s.Env.Rand}, key, subject, hosts)
	if err != nil {
		return pair, err
	}
	signed, err := s.Authority.Signing.Enrol(ctx, member.Self, authority.SignRequest{Authority: d.name, Profile: "server", CSR: csr, Hosts: hosts})
	if err != nil {
		return pair, fmt.Errorf("issuing the endpoint's certificate with the server profile: %w", err)
	}
	return authn.Pair{Chain: signed.Chain[:1], Key: key}, nil
}

// close closes every endpoint. The method closes the gates first, so that no new connections are
// accepted.
func (s *Server) close() {
	for _, d := range s.listeners {
		for _, g := range d.gates {
			if err := listeners.IgnoreClosed(g.Close()); err != nil {
				s.Env.Log.Debug("failed to close a socket", "error", err)
			}
		}
		for _, w := range d.webs {
			if err := w.Close(); err != nil {
				s.Env.Log.Debug("failed to close a server", "error", err)
			}
		}
	}
	s.work.Wait()
}

package failover

import (
	"context"
	"crypto/x509"
	"errors"
	"net/http"
	"slices"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/listeners"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/store/caspace"
)

// ServeMetrics serves h on the member's metrics ports until ctx is canceled. An HTTPS port behaves
// as it does on a member. The port uses the issuers and revocations in the standby's copy of the
// state, so the initial copy must be complete.
func (s *Standby) ServeMetrics(ctx context.Context, h http.Handler) (err error) {
	c, env := s.Config, s.Env
	registry := authn.NewRegistry()
	var identity *authn.Identity
	var issued *authn.Issued
	if slices.ContainsFunc(c.Listen.Metrics, config.Secure) {
		if issued, err = s.serverIdentity(nil); err != nil {
			return err
		}
		own := authn.Env{Now: env.Now, Rand: env.Rand, Log: env.Log, Registry: registry, Revoked: s.revoked, Withdrawn: s.withdrawn}
		identity, err = authn.New(authn.Config{Side: authn.MetricsSide, Issued: issued, MinVersion: c.TLS.MinVersion, MaxVersion: c.TLS.MaxVersion}, own)
		if err != nil {
			return err
		}
	}
	binder := listeners.Binder{Registry: registry, Log: env.Log, Now: env.Now, Sockets: member.ListenConfig(c)}
	s.portsMu.Lock()
	gates, err := binder.Bind(ctx, c.Listen.Metrics.Strings(), authn.GateOptions{Side: authn.MetricsSide, Routes: authn.ServeWeb, TLS: identity})
	s.servesMetrics = err == nil
	s.portsMu.Unlock()
	if err != nil {
		return member.Advise(err)
	}
	web := member.NewWebServer(h, authn.MetricsSide, c, env.Log)
	web.SetKeepAlivesEnabled(false) // every scrape is checked against the current revocations
	var work sync.WaitGroup
	ended := make(chan error, 2*len(gates))
	for _, g := range gates {
		work.Go(func() { ended <- web.Serve(g.Web()) })
		work.Go(func() { ended <- g.Serve() })
	}
	defer func() {
		s.portsMu.Lock()
		defer s.portsMu.Unlock()
		for _, g := range gates {
			err = errors.Join(err, listeners.IgnoreClosed(g.Close()))
		}
		err = errors.Join(err, listeners.IgnoreClosed(web.Close()))
		work.Wait()
		s.servesMetrics = false
	}()
	for {
		select {
		case <-ctx.Done():
			return nil
		case err := <-ended:
			return err
		case <-time.After(member.SlowPeriod):
		}
		if identity == nil {
			continue
		}
		next, err := s.serverIdentity(issued)
		if err == nil && next != issued {
			issued, err = next, identity.Replace(next)
		}
		if err != nil && !errors.Is(err, ErrNoCopy) { // the copy is being replaced
			return err
		}
	}
}

func (s *Standby) revoked(cert policy.Certificate) (bool, error) {
	s.machineMu.RLock()
	defer s.machineMu.RUnlock()
	if s.machine == nil {
		return false, ErrNoCopy
	}
	return s.machine.Revoked(cert)
}

func (s *Standby) withdrawn(role policy.Role, cert policy.Certificate, leaf *x509.Certificate) (bool, error) {
	s.machineMu.RLock()
	defer s.machineMu.RUnlock()
	if s.machine == nil {
		return false, ErrNoCopy
	}
	return authority.CutOff(caspace.ValuesOf(s.machine), role, cert, leaf)
}

// serverIdentity issues a server certificate from the CA in the copy, as a failover does.
// serverIdentity returns current unless that certificate is due for renewal or the CA has been
// rotated.
func (s *Standby) serverIdentity(current *authn.Issued) (*authn.Issued, error) {
	s.machineMu.RLock()
	defer s.machineMu.RUnlock()
	if s.machine == nil {
		return nil, ErrNoCopy
	}
	next := &authn.Issued{Cluster: s.machine.ClusterID()}
	for _, role := range []policy.Role{policy.RoleAdmin, policy.RoleClient} {
		certificates, err := authority.AcceptedIssuers(caspace.ValuesOf(s.machine), role)
		if err != nil {
			return nil, err
		}
		for _, cert := range certificates {
			next.Issuers = append(next.Issuers, authn.Issuer{Certificate: cert, Role: role})
		}
	}
	same := func(a, b authn.Issuer) bool { return a.Certificate.Equal(b.Certificate) }
	if current != nil && slices.EqualFunc(current.Issuers, next.Issuers, same) && s.Env.Now().Before(authn.RenewAt(current.Server.Chain[0])) {
		return current, nil
	}
	own, err := authority.BootstrapFromRows(caspace.ValuesOf(s.machine), s.boxes)
	if err != nil {
		return nil, err
	}
	next.Server, err = s.Creator.UnrecordedPair(own, certs.ServerProfile, nil)
	return next, err
}

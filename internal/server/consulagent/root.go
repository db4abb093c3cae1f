package consulagent

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/consul/consulapi"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/server/discovery"
)

// connectLife is the lifetime of that root certificate.
const connectLife = 10 * 365 * 24 * time.Hour

// roots returns the certificates for connect/ca/roots, which are the CA certificates that agents
// use to verify each other. Without TLS, the method returns a placeholder root that this server
// created, because clients wait until there is a root. The placeholder never issues certificates.
func (a *Agent) roots(context.Context) (consulapi.Roots, error) {
	out := consulapi.Roots{Index: 1}
	var cluster uint64
	if n := a.member.Load(); n != nil {
		cluster = n.ClusterID()
	}
	out.TrustDomain = discovery.TrustDomain(a.config.Consul.ConnectID, cluster)
	if files := cmp.Or(a.rpc, a.serverCAs); files != nil {
		out.Certificates = files.Authorities()
	}
	if a.issued != nil {
		issuers := a.issued.Roots()
		out.Certificates = append(slices.DeleteFunc(out.Certificates, func(c *x509.Certificate) bool { return slices.ContainsFunc(issuers, c.Equal) }), issuers...)
		if len(issuers) > 0 {
			out.Active, out.Index = len(out.Certificates)-len(issuers), a.issued.RootsIndex()
		}
	}
	if a.rpc != nil || len(out.Certificates) > 0 {
		return out, nil
	}
	data, ok, err := a.data.Load(layout.ConnectRoot)
	if err != nil {
		return out, err
	}
	if !ok {
		return out, errors.New("this agent has no CA certificate")
	}
	out.Certificates, err = certs.ParseCertificates(data)
	return out, err
}

// ensureRoot creates the root certificate of a server without a CA file, if it does not exist yet.
func (a *Agent) ensureRoot(context.Context) error {
	c := a.config.Consul
	if !c.Server || !c.Connect || a.rpc != nil {
		return nil
	}
	if _, ok, err := a.data.Load(layout.ConnectRoot); ok || err != nil {
		return err
	}
	key, err := certs.GenerateKey(a.env.Rand)
	if err != nil {
		return err
	}
	pem, err := certs.EncodeKey(key)
	if err != nil {
		return err
	}
	var cluster uint64
	if n := a.member.Load(); n != nil {
		cluster = n.ClusterID()
	}
	cert, err := certs.NewRoot(certs.Source{Now: a.env.Now(), Rand: a.env.Rand}, key, cluster, connectLife)
	if err != nil {
		return err
	}
	if err := a.data.Store(layout.ConnectKey, pem); err != nil {
		return err // a stored certificate would prevent another attempt
	}
	return a.data.Store(layout.ConnectRoot, certs.EncodeCertificates(cert))
}

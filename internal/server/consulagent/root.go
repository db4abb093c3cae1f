package consulagent

import (
	"context"
	"crypto/x509"
	"errors"
	"time"

	"holdfast.dev/holdfast/internal/consul/consulapi"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/server/discovery"
)

// connectRootName is the sealed file with the root certificate of a server that has no CA file.
const connectRootName = "connect-root"

// connectKeyName is the sealed file with its key.
const connectKeyName = "connect-key"

// connectLife is how long that certificate is valid.
const connectLife = 10 * 365 * 24 * time.Hour

// roots returns the certificates for connect/ca/roots. They are the CA certificates with which agents verify each other. Without TLS it is a
// root that this server has created for this purpose, because clients wait for one. It never issues certificates.
func (a *Agent) roots(context.Context) (consulapi.Roots, error) {
	out := consulapi.Roots{Index: 1}
	var cluster uint64
	if n := a.member.Load(); n != nil {
		cluster = n.ClusterID()
	}
	out.TrustDomain = discovery.TrustDomain(a.config.Consul.ConnectID, cluster)
	if a.rpc != nil {
		out.Certificates = a.rpc.Authorities()
		return out, nil
	}
	data, ok, err := a.data.Load(connectRootName)
	if err != nil {
		return out, err
	}
	if !ok {
		return out, errors.New("this agent knows no CA")
	}
	out.Certificates, err = certs.ParseCertificates(data)
	return out, err
}

// ensureRoot creates the root certificate of a server without a CA file, unless it exists.
func (a *Agent) ensureRoot(context.Context) error {
	c := a.config.Consul
	if !c.Server || !c.Connect || a.rpc != nil {
		return nil
	}
	if _, ok, err := a.data.Load(connectRootName); ok || err != nil {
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
	return errors.Join(a.data.Store(connectKeyName, pem), a.data.Store(connectRootName, certs.EncodeCertificates([]*x509.Certificate{cert}...)))
}

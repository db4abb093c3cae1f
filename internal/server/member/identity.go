package member

import (
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/server/bootstrap"
	"holdfast.dev/holdfast/internal/server/datadir"
)

// Identities holds the TLS identities of the member's listeners. The identity of a listener without
// TLS is nil.
type Identities struct {
	Client, Peer, Metrics, Public, Discovery *authn.Identity

	Enrolled *authn.Enrolled // the peer identity of a Consul server after a migration to TLS
}

// All returns the identities of the listeners that use TLS.
func (i Identities) All() []*authn.Identity {
	return slices.DeleteFunc([]*authn.Identity{i.Client, i.Peer, i.Metrics, i.Public, i.Discovery}, func(x *authn.Identity) bool { return x == nil })
}

// Side pairs a kind of listener with its identity.
type Side struct {
	Side     authn.Side
	Identity **authn.Identity
}

// Sides lists all sides. Under `holdfast server`, each side has an identity.
func (i *Identities) Sides() []Side {
	return []Side{{authn.ClientSide, &i.Client}, {authn.PeerSide, &i.Peer}, {authn.MetricsSide, &i.Metrics}, {authn.PublicSide, &i.Public}, {authn.DiscoverySide, &i.Discovery}}
}

// OpenIdentities creates the identities that etcd's flags configure. Under `holdfast server`,
// package membercert creates them from the cluster's CA instead.
func OpenIdentities(c *config.Config, d *datadir.Dir, env authn.Env) (ids Identities, err error) {
	client, peer := fileConfig(c, d, authn.ClientSide, c.TLS.Client), fileConfig(c, d, authn.PeerSide, c.TLS.Peer)
	client.AutoTLSHosts = bootstrap.HostsOf(slices.Concat(c.Listen.Client, c.Listen.HTTP, c.Advertise.Client))
	peer.AutoTLSHosts = bootstrap.HostsOf(slices.Concat(c.Listen.Peer, c.Advertise.Peer))
	if c.SecuresClients() && (c.TLS.Client.Given() || c.TLS.Client.AutoTLS) {
		if ids.Client, err = authn.New(client, env); err != nil {
			return ids, err
		}
	}
	if c.TLS.Peer.Given() || c.TLS.Peer.AutoTLS {
		if ids.Peer, err = authn.New(peer, env); err != nil {
			return ids, err
		}
	}
	if ids.Client != nil && slices.ContainsFunc(c.Listen.Metrics, config.Secure) {
		client.Side, client.SkipClientSANVerify = authn.MetricsSide, true
		if ids.Metrics, err = authn.New(client, env); err != nil {
			return ids, err
		}
	}
	return ids, nil
}

// fileConfig translates the TLS flags of one side.
func fileConfig(c *config.Config, d *datadir.Dir, side authn.Side, f config.TLSFiles) authn.Config {
	t := c.TLS
	return authn.Config{
		Side: side, CertFile: f.CertFile, KeyFile: f.KeyFile, ClientCertFile: f.ClientCertFile, ClientKeyFile: f.ClientKeyFile,
		ClientCertAuth: f.ClientCertAuth, TrustedCAFile: f.TrustedCAFile, CRLFile: f.CRLFile,
		AllowedCNs: f.AllowedCNs, AllowedHostnames: f.AllowedHostnames, SkipClientSANVerify: f.SkipClientSANVerify,
		AutoTLS: f.AutoTLS, AutoTLSValidity: time.Duration(t.SelfSignedYears) * 365 * 24 * time.Hour, AutoTLSStore: d,
		CipherSuites: t.CipherSuites, MinVersion: t.MinVersion, MaxVersion: t.MaxVersion,
	}
}

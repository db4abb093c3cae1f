package node

import (
	"io/fs"
	"log/slog"
	"net/url"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/server/bootstrap"
	"holdfast.dev/holdfast/internal/server/datadir"
)

// identities holds the TLS identities of the member's listeners. The identity of a listener without
// TLS is nil.
type identities struct {
	client, peer, metrics, public, discovery *authn.Identity
}

func (i identities) all() []*authn.Identity {
	return slices.DeleteFunc([]*authn.Identity{i.client, i.peer, i.metrics, i.public, i.discovery}, func(x *authn.Identity) bool { return x == nil })
}

// side pairs a kind of listener with its identity.
type side struct {
	side     authn.Side
	identity **authn.Identity
}

// sides lists all sides. Under `holdfast server`, each side has an identity.
func (i *identities) sides() []side {
	return []side{{authn.ClientSide, &i.client}, {authn.PeerSide, &i.peer}, {authn.MetricsSide, &i.metrics}, {authn.PublicSide, &i.public}, {authn.DiscoverySide, &i.discovery}}
}

// openIdentities creates the identities that etcd's flags configure. Under `holdfast server`,
// openPKI creates them from the cluster's CA instead.
func openIdentities(c *config.Config, d *datadir.Dir, env authn.Env) (ids identities, err error) {
	client, peer := fileConfig(c, d, authn.ClientSide, c.TLS.Client), fileConfig(c, d, authn.PeerSide, c.TLS.Peer)
	client.AutoTLSHosts = bootstrap.HostsOf(slices.Concat(c.Listen.Client, c.Listen.HTTP, c.Advertise.Client))
	peer.AutoTLSHosts = bootstrap.HostsOf(slices.Concat(c.Listen.Peer, c.Advertise.Peer))
	if c.SecuresClients() && (c.TLS.Client.Given() || c.TLS.Client.AutoTLS) {
		if ids.client, err = authn.New(client, env); err != nil {
			return ids, err
		}
	}
	if c.TLS.Peer.Given() || c.TLS.Peer.AutoTLS {
		if ids.peer, err = authn.New(peer, env); err != nil {
			return ids, err
		}
	}
	if ids.client != nil && slices.ContainsFunc(c.Listen.Metrics, config.Secure) {
		client.Side, client.SkipClientSANVerify = authn.MetricsSide, true
		if ids.metrics, err = authn.New(client, env); err != nil {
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
		AutoTLS: f.AutoTLS, AutoTLSValidity: time.Duration(t.SelfSignedYears) * 365 * 24 * time.Hour, AutoTLSStore: pemStore{d},
		CipherSuites: t.CipherSuites, MinVersion: t.MinVersion, MaxVersion: t.MaxVersion,
	}
}

// pemStore stores the auto-TLS certificates and keys, encrypted at rest.
type pemStore struct{ data *datadir.Dir }

// Load implements authn.Store.
func (s pemStore) Load(name string) ([]byte, error) {
	data, ok, err := s.data.Load(name)
	if err == nil && !ok {
		return nil, fs.ErrNotExist
	}
	return data, err
}

// Save implements authn.Store.
func (s pemStore) Save(name string, pem []byte) error { return s.data.Store(name, pem) }

// LogInsecureSettings logs insecure settings at startup. Insecure settings are also shown in the
// status.
func LogInsecureSettings(log *slog.Logger, weaknesses []string) {
	for _, w := range weaknesses {
		log.Warn("weakened: " + w)
	}
}

// insecureSettings lists settings that are less secure than Holdfast's defaults.
func (n *Node) insecureSettings() []string {
	var out []string
	for _, i := range n.ids.all() {
		out = append(out, i.Weaknesses()...)
	}
	for _, g := range n.gates() {
		out = append(out, g.Weaknesses()...)
	}
	if n.config.Listen.DNS != "" {
		out = append(out, "dns: "+n.config.Listen.DNS+" responds to any client that can reach it, because DNS has no encryption or access control")
	}
	if n.config.Mode == config.ModeEtcd {
		out = append(out, "etcd's access rules apply: while user authentication is disabled, any client that can reach the client port has full access")
	}
	if n.data != nil && n.data.Key().Inside() {
		out = append(out, "encryption at rest: the key is in the data directory, so anyone with a copy of the directory can read all its data")
	}
	if address, secured, err := tracesTo(n.config); err == nil && address != "" && !secured && !config.Loopback(url.URL{Host: address}) {
		out = append(out, "traces: sent to "+address+" in plaintext, which reveals method names and timing but no keys or values")
	}
	if n.config.Web.Pprof {
		out = append(out, "client side: profiling data is served at /debug/pprof")
	}
	if !n.config.Raft.StrictReconfig {
		out = append(out, "membership: --strict-reconfig-check is disabled, so a membership change can break quorum")
	}
	out = append(out, n.config.TLS.Unenforced...)
	out = append(out, auditInsecureSettings(n.config)...)
	out = append(out, n.encryption.warnings...)
	slices.Sort(out)
	return slices.Compact(out)
}

func (n *Node) gates() []*authn.Gate {
	var out []*authn.Gate
	if n.peers != nil {
		out = append(out, n.peers.gates...)
	}
	if n.clients != nil {
		out = append(out, n.clients.gates...)
	}
	return out
}

package bootstrap

import (
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/pemfile"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/datadir"
)

// SecretSize is the size of a cluster secret in bytes.
const SecretSize = 32

// Identity holds this member's certificates and the CA certificates with which it authenticates
// others.
type Identity struct {
	authority.Trusted
	Peer  authn.Pair // for connections between members
	Serve authn.Pair // for clients
}

// identFile is the stored form of Identity.
type identFile struct {
	Root     []byte            `json:"root"`
	Issuers  map[string][]byte `json:"issuers"`
	Peer     [][]byte          `json:"peer"`
	PeerKey  []byte            `json:"peerKey"`
	Serve    [][]byte          `json:"serve"`
	ServeKey []byte            `json:"serveKey"`

	// These fields are set only during and after a rotation of the cluster CA.
	Other   *generationFile `json:"other,omitempty"`
	Retired [][]byte        `json:"retired,omitempty"`
	Links   [][]byte        `json:"links,omitempty"`
}

// generationFile is the stored form of one CA generation.
type generationFile struct {
	Root    []byte            `json:"root"`
	Issuers map[string][]byte `json:"issuers"`
}

func (f *generationFile) open() (g authority.Generation, err error) {
	if g.Root, err = pemfile.ParseCertificate(f.Root); err != nil {
		return g, err
	}
	g.Issuers = map[policy.Role]*x509.Certificate{}
	for role, name := range authority.Roles() {
		if g.Issuers[role], err = pemfile.ParseCertificate(f.Issuers[name]); err != nil {
			return g, fmt.Errorf("%s issuer: %w", name, err)
		}
	}
	return g, nil
}

func generationOf(g *authority.Generation) *generationFile {
	f := &generationFile{Root: g.Root.Raw, Issuers: map[string][]byte{}}
	for role, name := range authority.Roles() {
		f.Issuers[name] = g.Issuers[role].Raw
	}
	return f
}

// issuersFile holds the issuer keys that the first member of a new cluster keeps on disk until they
// are in the Raft log.
type issuersFile struct {
	Keys map[string][]byte `json:"keys"` // issuer keys by role
}

func parseAll(ders [][]byte) (out []*x509.Certificate, err error) {
	for _, der := range ders {
		c, err := pemfile.ParseCertificate(der)
		if err != nil {
			return nil, err
		}
		out = append(out, c)
	}
	return out, nil
}

func (f *identFile) open() (Identity, error) {
	var id Identity
	var err error
	if id.Signs, err = (&generationFile{f.Root, f.Issuers}).open(); err != nil {
		return id, err
	}
	if f.Other != nil {
		other, err := f.Other.open()
		if err != nil {
			return id, err
		}
		id.Other = &other
	}
	if id.Retired, err = parseAll(f.Retired); err != nil {
		return id, err
	}
	if id.Links, err = parseAll(f.Links); err != nil {
		return id, err
	}
	pair := func(chain [][]byte, key []byte) (authn.Pair, error) {
		if len(chain) < 2 {
			return authn.Pair{}, errors.New("the certificate chain does not include the issuer")
		}
		c, err := parseAll(chain)
		if err != nil {
			return authn.Pair{}, err
		}
		k, err := certs.ParseKey(key)
		return authn.Pair{Chain: c, Key: k}, err
	}
	if id.Peer, err = pair(f.Peer, f.PeerKey); err != nil {
		return id, err
	}
	id.Serve, err = pair(f.Serve, f.ServeKey)
	return id, err
}

func (id *Identity) file() (*identFile, error) {
	signs := generationOf(&id.Signs)
	f := &identFile{Root: signs.Root, Issuers: signs.Issuers, Peer: DER(id.Peer.Chain), Serve: DER(id.Serve.Chain), Retired: DER(id.Retired), Links: DER(id.Links)}
	if id.Other != nil {
		f.Other = generationOf(id.Other)
	}
	var err error
	if f.PeerKey, err = certs.EncodeKey(id.Peer.Key); err != nil {
		return nil, err
	}
	f.ServeKey, err = certs.EncodeKey(id.Serve.Key)
	return f, err
}

// LoadIdentity returns the identity of an existing member.
func LoadIdentity(d *datadir.Dir) (Identity, error) {
	var f identFile
	ok, err := d.LoadJSON(layout.Identity, &f)
	if err != nil || !ok {
		return Identity{}, errors.Join(err, datadir.ErrDamaged.WithHint("%s does not contain the member's certificates (pki/identity)", d.Root()))
	}
	id, err := f.open()
	if err != nil {
		return Identity{}, fmt.Errorf("loading this member's certificates: %w", err)
	}
	return id, nil
}

// Store writes the identity to disk, replacing the previous identity.
func (id *Identity) Store(d *datadir.Dir) error {
	f, err := id.file()
	if err != nil {
		return err
	}
	return d.StoreJSON(layout.Identity, f)
}

// LoadSecret returns the concatenated cluster secrets: any previous secrets, followed by the
// current secret.
func LoadSecret(d *datadir.Dir) ([]byte, error) {
	key, ok, err := d.Load(layout.Secret)
	if err != nil || !ok || len(key) == 0 || len(key)%SecretSize != 0 {
		return nil, errors.Join(err, datadir.ErrDamaged.WithHint("%s does not contain the cluster secret (pki/secret)", d.Root()))
	}
	return key, nil
}

// StoreSecret stores the cluster secrets in the format that LoadSecret returns.
func StoreSecret(d *datadir.Dir, keys []byte) error { return d.Store(layout.Secret, keys) }

// LoadAuthority returns the CA of a new cluster, which the first member keeps on disk until it is
// in the Raft log. The ok result is false if no such CA is stored.
func (id *Identity) LoadAuthority(d *datadir.Dir) (a authority.Bootstrap, ok bool, err error) {
	var f issuersFile
	if ok, err = d.LoadJSON(layout.IssuerKeys, &f); err != nil || !ok {
		return a, false, err
	}
	a.Root = id.Signs.Root
	for role, name := range authority.Roles() {
		key, err := certs.ParseKey(f.Keys[name])
		if err != nil {
			return a, false, fmt.Errorf("pki/seed: %w", err)
		}
		a.Issuers = append(a.Issuers, certs.Authority{Certificate: id.Signs.Issuers[role], Signer: key, Role: role})
	}
	return a, true, nil
}

// ForgetAuthority deletes the issuer keys from disk once they are in the Raft log.
func ForgetAuthority(d *datadir.Dir) error { return d.Remove(layout.IssuerKeys) }

// DER returns the DER encoding of each certificate in chain.
func DER(chain []*x509.Certificate) [][]byte {
	var out [][]byte
	for _, c := range chain {
		out = append(out, c.Raw)
	}
	return out
}

// Hosts returns the names and addresses for this member's certificates. Behind NAT, commands on the
// member's own host use listen addresses that are not advertised.
func Hosts(c *config.Config) []string {
	hosts := HostsOf(slices.Concat(c.Advertise.Client, c.Advertise.Peer, c.Listen.Client, c.Listen.Public))
	for _, h := range append([]string{c.Advertise.Host, c.Name}, c.Advertise.Names...) {
		if h != "" && !slices.Contains(hosts, h) {
			hosts = append(hosts, h)
		}
	}
	return slices.DeleteFunc(hosts, func(h string) bool { return net.ParseIP(h) == nil && !certs.ValidHost(h) })
}

// HostsOf returns the hosts in urls for use in a certificate, omitting ports and wildcard
// addresses.
func HostsOf(urls config.URLs) []string {
	hosts := []string{"localhost", "127.0.0.1", "::1"}
	for _, u := range urls {
		h := u.Hostname()
		if ip := net.ParseIP(h); h == "" || u.Scheme == "unix" || u.Scheme == "unixs" || ip != nil && ip.IsUnspecified() {
			continue
		}
		hosts = append(hosts, h)
	}
	slices.Sort(hosts)
	return slices.Compact(hosts)
}

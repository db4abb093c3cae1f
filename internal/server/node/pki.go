package node

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/pki/pkiapi"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/server/bootstrap"
	"holdfast.dev/holdfast/internal/server/datadir"
)

// pki holds this member's share of the PKI under `holdfast server`: its certificates, the TLS
// identities that use them, and the cluster secret.
type pki struct {
	data      *datadir.Dir
	log       *slog.Logger
	cluster   uint64
	secret    *seal.Boxes // encrypts with the cluster secret
	ids       identities
	authority *authority.Authority // nil until the state is open
	responder *pkiapi.API          // nil until the ports are open

	rootFiles sync.Mutex // held while a root key is moved between files

	mu       sync.Mutex
	ident    bootstrap.Identity
	previous authn.Pair // for the public port; see keepPrevious
}

// openPKI loads this member's certificates and the cluster secret, and creates the identities of
// all listeners.
func openPKI(c *config.Config, d *disk, env authn.Env) (*pki, error) {
	p := &pki{data: d.data, log: d.env.Log, cluster: d.store.Cluster()}
	var err error
	if p.ident, err = bootstrap.LoadIdentity(d.data); err != nil {
		return nil, err
	}
	if err := refuseOtherCluster(c, d, env, &p.ident.Trusted); err != nil {
		return nil, err
	}
	key, err := bootstrap.LoadSecret(d.data)
	if err != nil {
		return nil, err
	}
	if p.secret, err = seal.NewBoxes(key); err != nil {
		return nil, err
	}
	for _, s := range p.ids.sides() {
		id, err := authn.New(authn.Config{Side: s.side, Issued: p.issued(s.side), MinVersion: c.TLS.MinVersion, MaxVersion: c.TLS.MaxVersion}, env)
		if err != nil {
			return nil, fmt.Errorf("%v identity: %w", s.side, err)
		}
		*s.identity = id
	}
	return p, nil
}

var errOtherCluster = fault.New(fault.Conflict, "the join token and the data directory belong to different clusters")

// refuseOtherCluster refuses to start an existing member with the join token of another cluster. A
// token of the member's own cluster is accepted even if the token was used or deleted, because
// tokens are often left in the unit file after joining.
func refuseOtherCluster(c *config.Config, d *disk, env authn.Env, t *authority.Trusted) error {
	text, err := c.JoinToken()
	if err != nil {
		return nil //nolint:nilerr // an existing member does not need the token
	}
	token, err := certs.ParseToken(text)
	if err != nil {
		return nil //nolint:nilerr // an existing member does not need the token
	}
	if slices.ContainsFunc(slices.Concat(t.Roots(), t.Retired), func(root *x509.Certificate) bool { return token.PinsRoot(root.Raw) }) {
		return refuseRestored(d, env, token)
	}
	return errOtherCluster.WithHint("%s belongs to a member of cluster %016x. To stay in that cluster, start without the token. To join the token's cluster, use an empty --data-dir or, if this member is unused, start without the token and run `holdfast join --token-file FILE`", d.data.Root(), d.store.Cluster())
}

// tokenProbeTimeout is how long a starting member waits for a response from the endpoints in its
// join token. The timeout is short because the token is usually left over from the original join.
const tokenProbeTimeout = 2 * time.Second

// refuseRestored refuses to start a member if the endpoints in its token now belong to a cluster
// that was restored from a backup of the member's cluster. Otherwise the member and its old peers
// would keep the previous cluster running alongside the restored cluster.
func refuseRestored(d *disk, env authn.Env, token certs.Token) error {
	ctx, cancel := context.WithTimeout(context.Background(), tokenProbeTimeout)
	defer cancel()
	cluster, err := adminclient.New(adminclient.Options{Endpoints: token.Endpoints, Env: env}).Cluster(ctx, token)
	if err != nil || cluster == 0 || cluster == d.store.Cluster() {
		return nil //nolint:nilerr // no response, or an earlier version
	}
	return errOtherCluster.WithHint("the token is for cluster %016x, which was restored from a backup of this member's cluster. To join that cluster, move %s away and restart with a new token. "+
		"To stay in the previous cluster %016x, start without a token", cluster, d.data.Root(), d.store.Cluster())
}

// current returns the certificates that are in use.
func (p *pki) current() bootstrap.Identity {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.ident
}

// issued returns the certificates that a side currently uses and trusts. Each listener trusts only
// the issuers of the roles that it serves.
func (p *pki) issued(side authn.Side) *authn.Issued {
	p.mu.Lock()
	defer p.mu.Unlock()
	id := &p.ident
	issuer := func(roles ...policy.Role) (out []authn.Issuer) {
		for _, r := range roles {
			out = append(out, authn.Issuer{Certificate: id.Signs.Issuers[r], Role: r})
			if id.Other != nil {
				out = append(out, authn.Issuer{Certificate: id.Other.Issuers[r], Role: r})
			}
		}
		return out
	}
	i := &authn.Issued{Cluster: p.cluster, Server: id.Serve}
	switch side {
	case authn.PeerSide:
		peer := id.Peer
		peer.Chain = append(slices.Clone(peer.Chain), id.Links...) // for members that were down during a CA rotation
		i.Server, i.Client, i.Issuers, i.Pinned, i.Retired = peer, peer, issuer(policy.RoleMember, policy.RoleAgent), p.pinned, id.Retired
	case authn.DiscoverySide:
		i.Issuers = issuer(policy.RoleAdmin, policy.RoleClient, policy.RoleAgent)
	case authn.MetricsSide:
		i.Issuers = issuer(policy.RoleAdmin, policy.RoleClient)
	case authn.PublicSide:
		i.NoClientCert = true
		i.Server.Chain, i.Previous = publicChain(id), p.previous
	default:
		i.Issuers = issuer(policy.RoleAdmin, policy.RoleClient, policy.RoleKMS)
	}
	return i
}

// maxPreviousGenerations is the number of previous CA generations that the public port presents,
// for tokens and certificates that pin an earlier root.
const maxPreviousGenerations = 3

// publicChain returns the chain for clients that know only the digest of a root. The current root
// comes last.
func publicChain(id *bootstrap.Identity) []*x509.Certificate {
	chain := slices.Clone(id.Serve.Chain)
	var root *x509.Certificate
	for _, r := range slices.Concat(id.Roots(), id.Retired) { // after long downtime, the certificate chains to a previous root until renewed
		if chain[1].CheckSignatureFrom(r) == nil {
			root = r
			break
		}
	}
	if root == nil {
		return chain
	}
	former := id.Retired[max(0, len(id.Retired)-2*maxPreviousGenerations):]
	if id.Other != nil && len(id.Links) > 0 {
		if before := id.Other.Issuers[policy.RoleMember]; id.Links[len(id.Links)-1].CheckSignatureFrom(before) == nil { // Other is the previous CA, not the next
			former = append(slices.Clone(former), id.Other.Root, before)
			former = former[max(0, len(former)-2*maxPreviousGenerations):]
		}
	}
	for _, c := range slices.Concat(id.Links[max(0, len(id.Links)-maxPreviousGenerations):], former) {
		if !c.Equal(root) && !slices.ContainsFunc(chain, c.Equal) {
			chain = append(chain, c)
		}
	}
	return append(chain, root)
}

func (p *pki) pinned(member uint64, key [32]byte) bool {
	return p.authority != nil && p.authority.MemberCertificates.Pinned(member, key)
}

// adopt stores id and starts using it on all listeners.
func (p *pki) adopt(id bootstrap.Identity) error {
	if err := id.Store(p.data); err != nil {
		return err
	}
	p.mu.Lock()
	renewed := !id.Serve.Chain[0].Equal(p.ident.Serve.Chain[0])
	p.ident = id
	p.mu.Unlock()
	if renewed {
		p.log.Info("renewed this member's certificates", "until", id.Serve.Chain[0].NotAfter)
	}
	var errs []error
	for _, s := range p.ids.sides() {
		errs = append(errs, (*s.identity).Replace(p.issued(s.side)))
	}
	return errors.Join(errs...)
}

// rootKey returns the cluster's root key if this member has it. The key of the next root can be on
// disk before that root becomes active.
func (p *pki) rootKey() (pem []byte, ok bool, err error) {
	p.rootFiles.Lock()
	defer p.rootFiles.Unlock()
	// Use the root in the applied state, not the root that this member is using. Otherwise a just
	// deleted row with the previous root's key could be written again.
	root, err := p.authority.ClusterIssuers.AppliedRoot(context.Background()) // does not block
	if err != nil {
		return nil, false, err
	}
	for _, name := range []string{bootstrap.RootKeyFile, bootstrap.NextRootKeyFile} {
		pem, ok, err := p.data.Load(name)
		if err != nil {
			return nil, false, err
		}
		if !ok {
			continue
		}
		key, err := certs.ParseKey(pem)
		if err != nil {
			return nil, false, fmt.Errorf("pki/%s: %w", name, err)
		}
		if !certs.KeyMatches(key, root) {
			continue
		}
		if name == bootstrap.NextRootKeyFile { // the next root is now active, so drop the previous key
			return pem, true, errors.Join(p.data.Store(bootstrap.RootKeyFile, pem), p.data.Remove(name))
		}
		return pem, true, nil
	}
	return nil, false, nil
}

// keepRootKey stores the key of the next root until that root becomes active.
func (p *pki) keepRootKey(pem []byte) error {
	if _, _, err := p.rootKey(); err != nil { // the file may still hold the active root's key; this moves it
		return err
	}
	return p.data.Store(bootstrap.NextRootKeyFile, pem)
}

// nextRootKey returns the key of the staged root if this member has it.
func (p *pki) nextRootKey() (pem []byte, ok bool, err error) {
	root, err := p.authority.ClusterIssuers.StagedRoot(context.Background()) // does not block
	if err != nil || root == nil {
		return nil, false, err
	}
	if pem, ok, err = p.data.Load(bootstrap.NextRootKeyFile); err != nil || !ok {
		return nil, false, err
	}
	key, err := certs.ParseKey(pem)
	if err != nil {
		return nil, false, fmt.Errorf("pki/%s: %w", bootstrap.NextRootKeyFile, err)
	}
	return pem, certs.KeyMatches(key, root), nil
}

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

// pki is this member's part of the authority of `holdfast server`: its certificates, the TLS identities that use them, and the cluster secret.
type pki struct {
	data      *datadir.Dir
	log       *slog.Logger
	cluster   uint64
	secret    *seal.Boxes // encrypts with the cluster secret
	ids       identities
	authority *authority.Authority // nil until the state is open
	responder *pkiapi.API          // nil until the ports are open

	rootFiles sync.Mutex // held while the key of a root moves from one file to the other

	mu       sync.Mutex
	ident    bootstrap.Identity
	previous authn.Pair // of the public port: see keepPrevious
}

// openPKI loads this member's certificates and the cluster secret, and creates the identities of all listeners.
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

var errOtherCluster = fault.New(fault.Conflict, "the join token is of another cluster than the data directory")

// refuseOtherCluster refuses to start an existing member with the join token of another cluster. A token of its own cluster is accepted, also
// if it was used or deleted, because it often stays in the unit file after joining.
func refuseOtherCluster(c *config.Config, d *disk, env authn.Env, t *authority.Trusted) error {
	text, err := c.JoinToken()
	if err != nil {
		return nil //nolint:nilerr // an existing member does not need the token
	}
	token, err := certs.ParseToken(text)
	if err != nil {
		return nil //nolint:nilerr // the same
	}
	if slices.ContainsFunc(slices.Concat(t.Roots(), t.Retired), func(root *x509.Certificate) bool { return token.PinsRoot(root.Raw) }) {
		return refuseRestored(d, env, token)
	}
	return errOtherCluster.WithHint("%s is a member of cluster %016x. To go on as that, start without the token; to join the token's cluster, name another, empty --data-dir, or, if nobody has used this one, start without the token and run `holdfast join --token-file FILE`", d.data.Root(), d.store.Cluster())
}

// tokenWait is how long the start of a member may take for asking where its token leads. Most often the token is one that it has used.
const tokenWait = 2 * time.Second

// refuseRestored refuses to start a member of a cluster that was restored from a backup since: where its token leads, the restored cluster
// answers. With the other members of former days it would go on as the former cluster, beside the restored one.
func refuseRestored(d *disk, env authn.Env, token certs.Token) error {
	ctx, cancel := context.WithTimeout(context.Background(), tokenWait)
	defer cancel()
	cluster, err := adminclient.New(adminclient.Options{Endpoints: token.Endpoints, Env: env}).Cluster(ctx, token)
	if err != nil || cluster == 0 || cluster == d.store.Cluster() {
		return nil //nolint:nilerr // nobody answers, or an earlier version
	}
	return errOtherCluster.WithHint("the cluster %016x answers there, which was restored from a backup of this one. To join it, move %s away and start again with a new token. "+
		"To go on as a member of the former cluster %016x, start without a token", cluster, d.data.Root(), d.store.Cluster())
}

// current returns the certificates that are in use.
func (p *pki) current() bootstrap.Identity {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.ident
}

// issued returns the certificates that one side uses and trusts now. A listener trusts only the issuers of its role.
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
		peer.Chain = append(slices.Clone(peer.Chain), id.Links...) // for members that were off while the authority was replaced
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

// mostFormer is how many generations of the authority the public port shows, for tokens and certificates that name one of their roots.
const mostFormer = 3

// publicChain returns the chain for those who know only the digest of a root: the present one comes last.
func publicChain(id *bootstrap.Identity) []*x509.Certificate {
	chain := slices.Clone(id.Serve.Chain)
	var root *x509.Certificate
	for _, r := range slices.Concat(id.Roots(), id.Retired) { // after a long time off the certificate is of a former one, until it is renewed
		if chain[1].CheckSignatureFrom(r) == nil {
			root = r
			break
		}
	}
	if root == nil {
		return chain
	}
	former := id.Retired[max(0, len(id.Retired)-2*mostFormer):]
	if id.Other != nil && len(id.Links) > 0 {
		if before := id.Other.Issuers[policy.RoleMember]; id.Links[len(id.Links)-1].CheckSignatureFrom(before) == nil { // not the next one
			former = append(slices.Clone(former), id.Other.Root, before)
			former = former[max(0, len(former)-2*mostFormer):]
		}
	}
	for _, c := range slices.Concat(id.Links[max(0, len(id.Links)-mostFormer):], former) {
		if !c.Equal(root) && !slices.ContainsFunc(chain, c.Equal) {
			chain = append(chain, c)
		}
	}
	return append(chain, root)
}

func (p *pki) pinned(member uint64, key [32]byte) bool {
	return p.authority != nil && p.authority.MemberCertificates.Pinned(member, key)
}

// adopt stores what has changed, and starts using it on all listeners.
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

// rootKey returns the key of the cluster's root, if this member has it. That of the next root may be there before it signs.
func (p *pki) rootKey() (pem []byte, ok bool, err error) {
	p.rootFiles.Lock()
	defer p.rootFiles.Unlock()
	// Not the root that this member uses: where the row with the former one's key has just been deleted, that must not come back.
	root, err := p.authority.ClusterIssuers.AppliedRoot(context.Background()) // it waits for nobody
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
		if !certs.Fits(key, root) {
			continue
		}
		if name == bootstrap.NextRootKeyFile { // it signs now: the former one is of no more use
			return pem, true, errors.Join(p.data.Store(bootstrap.RootKeyFile, pem), p.data.Remove(name))
		}
		return pem, true, nil
	}
	return nil, false, nil
}

// keepRootKey keeps the key of the next root until that signs.
func (p *pki) keepRootKey(pem []byte) error {
	if _, _, err := p.rootKey(); err != nil { // the file may still have the key of the root that signs: this moves it
		return err
	}
	return p.data.Store(bootstrap.NextRootKeyFile, pem)
}

// nextRootKey returns the key of the root that is staged, if this member has it.
func (p *pki) nextRootKey() (pem []byte, ok bool, err error) {
	root, err := p.authority.ClusterIssuers.StagedRoot(context.Background()) // it waits for nobody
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
	return pem, certs.Fits(key, root), nil
}

package membercert

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"sync"

	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/pki/pkiapi"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/server/bootstrap"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/member"
)

// Certificates holds this member's share of the PKI under `holdfast server`: its certificates, the TLS
// identities that use them, and the cluster secret.
type Certificates struct {
	member.Runtime
	Data      *datadir.Dir
	TLS       member.Identities    // created by Open
	Authority *authority.Authority // nil until the state is open
	Secret    *seal.Boxes          // encrypts with the cluster secret
	Responder *pkiapi.API          // nil until the ports are open

	rootFiles sync.Mutex // held while a root key is moved between files

	mu       sync.Mutex
	ident    bootstrap.Identity
	previous authn.Pair // for the public port; see keepPrevious
}

// Open loads this member's certificates and the cluster secret, and creates the identities of
// all listeners.
func Open(r member.Runtime, data *datadir.Dir, env authn.Env) (*Certificates, error) {
	p, c := &Certificates{Runtime: r, Data: data}, r.Config
	var err error
	if p.ident, err = bootstrap.LoadIdentity(data); err != nil {
		return nil, err
	}
	key, err := bootstrap.LoadSecret(data)
	if err != nil {
		return nil, err
	}
	if p.Secret, err = seal.NewBoxes(key); err != nil {
		return nil, err
	}
	for _, s := range p.TLS.Sides() {
		id, err := authn.New(authn.Config{Side: s.Side, Issued: p.issued(s.Side), MinVersion: c.TLS.MinVersion, MaxVersion: c.TLS.MaxVersion}, env)
		if err != nil {
			return nil, fmt.Errorf("%v identity: %w", s.Side, err)
		}
		*s.Identity = id
	}
	return p, nil
}

// Current returns the certificates that are in use.
func (p *Certificates) Current() bootstrap.Identity {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.ident
}

// issued returns the certificates that a side currently uses and trusts. Each listener trusts only
// the issuers of the roles that it serves.
func (p *Certificates) issued(side authn.Side) *authn.Issued {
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
	i := &authn.Issued{Cluster: p.ClusterID(), Server: id.Serve}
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

func (p *Certificates) pinned(member uint64, key [32]byte) bool {
	return p.Authority != nil && p.Authority.MemberCertificates.Pinned(member, key)
}

// adopt stores id and starts using it on all listeners.
func (p *Certificates) adopt(id bootstrap.Identity) error {
	if err := id.Store(p.Data); err != nil {
		return err
	}
	p.mu.Lock()
	renewed := !id.Serve.Chain[0].Equal(p.ident.Serve.Chain[0])
	p.ident = id
	p.mu.Unlock()
	if renewed {
		p.Log.Info("renewed this member's certificates", "until", id.Serve.Chain[0].NotAfter)
	}
	var errs []error
	for _, s := range p.TLS.Sides() {
		errs = append(errs, (*s.Identity).Replace(p.issued(s.Side)))
	}
	return errors.Join(errs...)
}

// RootKey returns the cluster's root key if this member has it. The key of the next root can be on
// disk before that root becomes active.
func (p *Certificates) RootKey() (pem []byte, ok bool, err error) {
	p.rootFiles.Lock()
	defer p.rootFiles.Unlock()
	// Use the root in the applied state, not the root that this member is using. Otherwise a just
	// deleted row with the previous root's key could be written again.
	root, err := p.Authority.ClusterIssuers.AppliedRoot(context.Background()) // does not block
	if err != nil {
		return nil, false, err
	}
	for _, name := range []string{layout.RootKey, layout.NextRootKey} {
		pem, ok, err := p.Data.Load(name)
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
		if name == layout.NextRootKey { // the next root is now active, so drop the previous key
			if err := p.Data.Store(layout.RootKey, pem); err != nil {
				return nil, false, err // the other file has the only copy
			}
			return pem, true, p.Data.Remove(name)
		}
		return pem, true, nil
	}
	return nil, false, nil
}

// KeepRootKey stores the key of the next root until that root becomes active.
func (p *Certificates) KeepRootKey(pem []byte) error {
	if _, _, err := p.RootKey(); err != nil { // the file may still hold the active root's key; this moves it
		return err
	}
	return p.Data.Store(layout.NextRootKey, pem)
}

// NextRootKey returns the key of the staged root if this member has it.
func (p *Certificates) NextRootKey() (pem []byte, ok bool, err error) {
	root, err := p.Authority.ClusterIssuers.StagedRoot(context.Background()) // does not block
	if err != nil || root == nil {
		return nil, false, err
	}
	if pem, ok, err = p.Data.Load(layout.NextRootKey); err != nil || !ok {
		return nil, false, err
	}
	key, err := certs.ParseKey(pem)
	if err != nil {
		return nil, false, fmt.Errorf("pki/%s: %w", layout.NextRootKey, err)
	}
	return pem, certs.KeyMatches(key, root), nil
}

package authority

import (
	"context"
	"crypto/x509"
	"fmt"
	"slices"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// ACME, EST and cfssl clients keep the cluster root in a file and are not notified of a new root.
// The public port therefore keeps serving a certificate that chains to the previous root until an
// admin finishes the rotation. Serving that certificate does not extend the period in which the
// previous root is trusted for client certificates.

// previousRoot is the generation of the cluster's CA that the public port still serves.
type previousRoot struct {
	root   *x509.Certificate
	issuer certs.Authority // the member issuer
}

func previousIssuerName(generation int) string {
	return Roles()[policy.RoleMember] + numbered(generation)
}

// loadPrevious reads the generation that the public port still serves.
func (is *ClusterIssuers) loadPrevious(ctx context.Context, rows rootRows, generation int) (*previousRoot, error) {
	name := previousIssuerName(generation)
	wrapped, err := is.row(ctx, secretKey("issuer/"+name))
	if err != nil {
		return nil, err
	}
	p := &previousRoot{root: rows[rootName+numbered(generation)], issuer: certs.Authority{Certificate: rows[name], Role: policy.RoleMember}}
	if wrapped == nil || p.root == nil || p.issuer.Certificate == nil {
		return nil, pkitypes.ErrConcurrentChange
	}
	p.issuer.Signer, err = openIssuer(is.o.Secrets, name, wrapped)
	return p, err
}

// PreviousIssuer returns the issuer of the certificate that the public port serves to clients with
// the previous root, or nil if no such certificate is served.
func (is *ClusterIssuers) PreviousIssuer() *x509.Certificate {
	if p := is.current().previous; p != nil && is.o.Now().Before(p.issuer.Certificate.NotAfter) {
		return p.issuer.Certificate
	}
	return nil
}

// PublicRoots returns the roots that ACME, EST and cfssl clients must trust, both now and after the
// next step of a rotation.
func (is *ClusterIssuers) PublicRoots() []*x509.Certificate {
	l := is.current()
	roots := l.trust.Roots()
	if l.previous != nil && !slices.ContainsFunc(roots, l.previous.root.Equal) {
		roots = append(roots, l.previous.root)
	}
	return roots
}

// IssuePrevious issues a server certificate for this member, signed by PreviousIssuer.
func (mc *MemberCertificates) IssuePrevious(ctx context.Context, r certs.Request) ([]*x509.Certificate, error) {
	p := mc.own.current().previous
	if p == nil {
		return nil, pkitypes.ErrConcurrentChange
	}
	r.Profile = certs.ServerProfile
	return mc.issueBy(ctx, p.issuer, mc.o.System, mc.o.Member, r, nil)
}

// pinningClients describes the clients of the public port that keep the cluster root in a file.
func (ro *ClusterRotation) pinningClients(ctx context.Context) (clients []string, err error) {
	if ro.o.ACMEClients != nil {
		if clients, err = ro.o.ACMEClients(ctx); err != nil {
			return nil, err
		}
	}
	names, err := ro.est.enabledCAs(ctx, 0)
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		clients = append(clients, "EST clients of "+name)
	}
	return clients, ro.grants.eachAuthKey(ctx, func(_ *mvcc.KV, r authKeyRecord) error {
		g, err := ro.grants.findGrant(ctx, r.Grant)
		if err == nil && g.Active(ro.o.Now()) {
			clients = append(clients, fmt.Sprintf("cfssl clients of %s with the grant %s to %q", g.Authority, g.ID, g.To))
		}
		return err
	})
}

// keepPrevious decides whether the public port continues to serve a root after it stops signing. If
// an even older generation is still served, that generation is kept, because clients still depend
// on its root.
func (ro *ClusterRotation) keepPrevious(ctx context.Context, r *rotation) error {
	if !r.NewRoot || r.Public != nil {
		return nil
	}
	clients, err := ro.pinningClients(ctx)
	if err != nil || len(clients) == 0 {
		return err
	}
	r.Public = new(r.Generation)
	if err := ro.requireLevel(ctx, credentialLevel); err != nil {
		return fmt.Errorf("a member running an earlier release would lock out ACME, EST and cfssl clients: %w", err)
	}
	return nil
}

// stopServingPrevious stops serving the previous root while no rotation is in progress.
func (ro *ClusterRotation) stopServingPrevious(ctx context.Context, l *loaded) (*pkitypes.Rotation, error) {
	r := l.rotation
	key := secretKey("issuer/" + previousIssuerName(*r.Public))
	r.Public = nil
	return ro.step(ctx, l, r, []state.Op{caspace.Delete(key)})
}

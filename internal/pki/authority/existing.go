package authority

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/x509"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
)

// This file confirms that the result of a repeated set-up command is in place. It writes nothing.

// existing returns the CA that r would create, if it exists with the same settings and is usable.
func (l *Lifecycle) existing(ctx context.Context, r CreateRequest) (*CA, error) {
	n, err := l.directory.Lookup(ctx, r.Name)
	if err != nil {
		return nil, err
	}
	refuse := func(why string) (*CA, error) {
		return nil, pkitypes.ErrAuthorityExists.WithHint("the existing CA %s; see: holdfast ca show %s", why, r.Name)
	}
	if len(n.Chain) > 1 {
		name := certs.Name(n.Chain[0], n.Chain[1])
		if revoked, err := l.records.revocation(ctx, name.Issuer, name.Serial); err != nil {
			return nil, err
		} else if revoked != nil {
			return refuse("is revoked")
		}
	}
	switch what, err := r.difference(n); {
	case err != nil:
		return nil, err
	case n.Ended != nil:
		return refuse("is disabled")
	case n.Certificate() != nil && l.o.Now().After(n.Certificate().NotAfter):
		return refuse("has expired")
	case what != "":
		return refuse("has a different " + what)
	}
	return n, nil
}

// difference names a setting in which n differs from r, or returns "".
func (r *CreateRequest) difference(n *CA) (string, error) {
	if n.Mode != r.Mode || n.record.Imported {
		return "mode", nil
	}
	own := n.Certificate()
	if r.Mode == pkitypes.ModeExternal { // the parent CA may have changed what the CSR requests
		csr, err := x509.ParseCertificateRequest(n.Request)
		if err != nil {
			return "", err
		}
		own = &x509.Certificate{RawSubject: csr.RawSubject, PublicKey: csr.PublicKey, Extensions: csr.Extensions}
	}
	subject, subjectErr := certs.SubjectOf(own)
	names, namesErr := certs.ConstraintsOf(own)
	wantNames, err := r.Names.Canonical()
	switch err = errors.Join(subjectErr, namesErr, err); {
	case err != nil:
		return "", err
	case subject.String() != r.Subject.String():
		return "subject", nil
	case certs.KindOf(own.PublicKey) != r.KeyKind:
		return "key type", nil
	case !sameJSON(names, wantNames):
		return "set of name constraints", nil
	case !sameJSON(n.Policy, r.Policy):
		return "policy", nil
	case n.CRLLife != r.CRLLife:
		return "CRL lifetime", nil
	case !slices.EqualFunc(n.CRLURLs, r.CRLURLs, n.sameAddress) || !slices.EqualFunc(n.IssuerURLs, r.IssuerURLs, n.sameAddress) || !slices.Equal(n.OCSPURLs, r.OCSPURLs):
		return "set of URLs", nil
	case r.Mode != pkitypes.ModeExternal && !r.hasLifetimeOf(n):
		return "lifetime", nil
	}
	return "", nil
}

// hasLifetimeOf reports whether r, in this or an earlier release, gives a CA the lifetime of n.
func (r *CreateRequest) hasLifetimeOf(n *CA) bool {
	earlier := earlierSelfSignedLifetime
	if r.Mode == pkitypes.ModeInternal {
		earlier = earlierInternalLifetime
	}
	if n.record.Extended && r.Life == earlier {
		return true
	}
	// Each rotation adds the hour by which the previous certificate was backdated.
	gained := time.Duration(n.rotation.Generation) * time.Hour
	return slices.ContainsFunc([]time.Duration{cmp.Or(r.Life, rootLifetime), cmp.Or(r.Life, earlier)}, func(life time.Duration) bool {
		if r.Mode == pkitypes.ModeInternal {
			life = min(life, n.Chain[1].NotAfter.Sub(n.Created))
		}
		return (n.Certificate().NotAfter.Sub(n.Created) - life).Abs() <= gained+certs.LifeTolerance
	})
}

// sameAddress reports whether have is the URL requested, or the URL that a rotation derived from it.
func (n *CA) sameAddress(have, requested string) bool {
	return have == requested || n.Certificate() != nil && strings.Replace(have, n.keyedName(), n.Name, 1) == requested
}

// sameJSON reports whether a and b would be stored identically.
func sameJSON(a, b any) bool {
	x, errA := json.Marshal(a)
	y, errB := json.Marshal(b)
	return errA == nil && errB == nil && bytes.Equal(x, y)
}

// existing returns the client's grant if it is usable and was created with the settings of want,
// which is the grant that r would create.
func (gs *Grants) existing(ctx context.Context, r GrantRequest, want *pkitypes.Grant) (*pkitypes.Grant, error) {
	g, err := gs.grantOfName(ctx, want.To, want.Authority)
	switch {
	case err != nil:
		return nil, err
	case g == nil || !want.Client || !g.HasUsesLeft(gs.o.Now()):
		return nil, pkitypes.ErrNoSuchGrant.WithHint("see: holdfast ca grants")
	}

	r.KeepHosts(&want.Limits, g)
	if g.Limits.HostSource == "" { // an earlier release has stored the grant
		want.Limits.HostSource = ""
	}
	if !sameJSON(g.Limits, want.Limits) || g.Uses != want.Uses || g.Expires.Sub(g.Created) != want.Expires.Sub(want.Created) {
		return nil, pkitypes.ErrGrantExists.WithHint("its settings differ; revoke the existing grant first: holdfast ca revoke-grant %s", g.ID)
	}
	return g, nil
}

// existing returns leaf if n has issued it for an equivalent order, and it is still valid.
func (s *Signing) existing(ctx context.Context, n *CA, o certs.Order, leaf *x509.Certificate) (*Signed, error) {
	refuse := func(why string) (*Signed, error) {
		return nil, pkitypes.ErrNotExisting.WithHint("the existing certificate %s", why)
	}
	issuer, err := s.trustedIssuer(ctx, n, leaf)
	if err != nil {
		return nil, err
	}
	if issuer == nil {
		return refuse("was not issued by a current key of the CA " + n.Name)
	}
	name := certs.Name(leaf, issuer.Certificate())
	record, err := s.records.issued(ctx, name, false)
	if err == nil {
		err = record.checkPresented(leaf, issuer)
	}
	if err != nil {
		return nil, err
	}
	revoked, err := s.records.isRevoked(ctx, name, renewalChainOf(name, record))
	if err != nil {
		return nil, err
	}
	if o.Life == 0 && !record.renewable(n) { // the certificate is temporary
		if o.Life = time.Duration(n.Policy.For(o.Form.Name).Life); o.Limits != nil {
			o.Life = min(o.Life, time.Duration(o.Limits.MaxLife))
		}
	}
	switch what, err := n.Policy.Difference(s.source(), issuer.Certificate(), o, leaf, record.RenewalChain != ""); {
	case revoked:
		return refuse("is revoked")
	case s.o.Now().After(leaf.NotAfter):
		return refuse("has expired")
	case s.o.Now().Before(leaf.NotBefore):
		return refuse("is not valid yet")
	case err != nil:
		return nil, n.withPolicyHint(err)
	case what != "" || record.Profile != o.Form.Name:
		return refuse("has a different " + cmp.Or(what, "profile"))
	}
	if err := s.records.refuseCompromised(ctx, leaf); err != nil {
		return nil, err
	}
	if record.renewable(n) { // the holder relies on renewals, which need the original grant
		if err := s.grants.inherit(ctx, &issuance{name: name, leaf: leaf, record: *record}, o.Form); errors.Is(err, pkitypes.ErrGrantRevoked) {
			return refuse("cannot be renewed, because its grant was revoked")
		} else if err != nil {
			return nil, err
		}
	}
	subject, err := certs.SubjectOf(leaf)
	return &Signed{Chain: s.chainOf(issuer).after(leaf), Subject: subject, Repeated: true, Named: n, Renewable: record.renewable(n)}, err
}

// trustedIssuer returns the generation of n that has issued leaf, or nil if relying parties accept
// no such generation.
func (s *Signing) trustedIssuer(ctx context.Context, n *CA, leaf *x509.Certificate) (*CA, error) {
	if leaf.CheckSignatureFrom(n.Certificate()) == nil {
		return n, nil
	}
	anchors, err := s.directory.Anchors(ctx, n)
	if err != nil {
		return nil, err
	}
	all, err := s.directory.all(ctx, false)
	for _, g := range all {
		if g.baseName() != n.Name || g.Certificate() == nil || leaf.CheckSignatureFrom(g.Certificate()) != nil {
			continue
		}
		for _, a := range anchors {
			if leaf.CheckSignatureFrom(a) == nil || n.builtin() && g.Certificate().CheckSignatureFrom(a) == nil {
				return g, nil
			}
		}
	}
	return nil, err
}

// Admitted reports whether the member with the given ID has joined with token, which may have
// expired since.
func (j *Joining) Admitted(ctx context.Context, token certs.Token, member uint64) (bool, error) {
	var r tokenRecord
	_, err := j.space.Load(ctx, tokenKey(token.ID), true, &r)
	return err == nil && r.Member == memberName(member) && len(r.Hash) == sha256.Size && token.Matches([sha256.Size]byte(r.Hash)), err
}

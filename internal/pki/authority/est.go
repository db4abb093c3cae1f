package authority

import (
	"cmp"
	"context"
	"crypto/x509"
	"fmt"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

const (
	actionEST = "est settings"
	// maxESTLookup is the number of EST-enabled CAs to look for when a request does not name a CA.
	maxESTLookup = 2
)

func errESTOff(name string) error {
	return pkitypes.ErrESTOff.WithHint("ask an admin to enable EST: holdfast ca est %s --on", name)
}

// EST stores the EST settings of CAs and handles EST enrollment and re-enrollment.
type EST struct {
	*base
	own       *ClusterIssuers
	directory *Directory
	grants    *Grants
	signing   *Signing
	renewals  *Renewals
}

// EST returns the EST settings of a CA.
func (e *EST) EST(ctx context.Context, name string) (pkitypes.ESTSettings, error) {
	var s pkitypes.ESTSettings
	if !validName(name) {
		return s, nil
	}
	_, err := e.space.Load(ctx, []byte(caspace.ESTSettingsRows+name), false, &s)
	return s, err
}

// ChangeEST changes the EST settings of a CA. An empty profile leaves the stored profile unchanged.
func (e *EST) ChangeEST(ctx context.Context, who policy.Principal, name string, to pkitypes.ESTSettings) error {
	ctx, err := e.permitOn(ctx, who, policy.CAManage, name, actionEST)
	if err != nil {
		return err
	}
	n, err := e.directory.Lookup(ctx, name)
	if err != nil {
		return err
	}
	var stored pkitypes.ESTSettings
	key := []byte(caspace.ESTSettingsRows + name)
	revision, err := e.space.Load(ctx, key, false, &stored)
	if err != nil {
		return err
	}
	to.Profile = cmp.Or(to.Profile, stored.Profile)
	switch {
	case n.builtin():
		return pkitypes.ErrBadRequest.WithHint("%s is a built-in CA, whose certificates grant access to the cluster; create a separate CA for EST (holdfast ca create NAME)", n.Name)
	case !n.certify:
		return n.errNotCurrent()
	case !to.On && to.Profile == stored.Profile: // the policy may no longer allow that profile
	case to.Profile == "":
		if to.Profile = "server"; !slices.Contains(n.Policy.Profiles, to.Profile) {
			return pkitypes.ErrBadRequest.WithHint("select a profile for the certificates with --profile: %s", strings.Join(n.Policy.Profiles, ", "))
		}
	case !slices.Contains(n.Policy.Profiles, to.Profile):
		return pkitypes.ErrBadRequest.WithHint("the CA has no profile %q; use one of: %s", to.Profile, strings.Join(n.Policy.Profiles, ", "))
	}
	if err := e.o.Core.RecordControl(who, actionEST, fmt.Sprintf("%s: %+v", name, to)); err != nil {
		return err
	}
	if err := e.GuardSettings(ctx, name, "est", stored, to); err != nil {
		return err
	}
	return committed(e.update(ctx, who, key, revision, to))
}

// OnlyEST returns the name of the only CA that serves EST. It is used for requests that do not name
// a CA.
func (e *EST) OnlyEST(ctx context.Context) (string, error) {
	names, err := e.enabledCAs(ctx, maxESTLookup)
	switch {
	case err != nil:
		return "", err
	case len(names) == 0:
		return "", errESTOff("NAME")
	case len(names) > 1:
		return "", pkitypes.ErrESTOff.WithHint("more than one CA serves EST; include the CA name in the URL: /.well-known/est/NAME/…")
	}
	return names[0], nil
}

// ServesEST reports whether any CA serves EST, according to this member's local state.
func (e *EST) ServesEST(ctx context.Context) bool {
	names, err := e.enabledCAs(ctx, 1)
	return err == nil && len(names) > 0
}

// enabledCAs returns the names of the CAs that serve EST. If most is not 0, it limits the number of
// results.
func (e *EST) enabledCAs(ctx context.Context, most int) (names []string, err error) {
	err = e.space.Scan(ctx, caspace.Prefix(caspace.ESTSettingsRows), true, caspace.JSON(func(kv *mvcc.KV, s pkitypes.ESTSettings) error {
		if s.On {
			names = append(names, strings.TrimPrefix(string(kv.Key), caspace.ESTSettingsRows))
		}
		if most > 0 && len(names) == most {
			return caspace.ErrStop
		}
		return nil
	}))
	return names, err
}

// EnrolWithToken issues a certificate over EST to the holder of a request token. If name is empty,
// the CA of the token's grant is used.
func (e *EST) EnrolWithToken(ctx context.Context, name string, token certs.Token, csr []byte) (*Signed, error) {
	g, err := e.grants.GrantOfToken(ctx, token)
	if err != nil {
		return nil, err
	}
	return e.enrol(ctx, name, g, SignRequest{CSR: csr})
}

// EnrolHolder is like EnrolWithToken for the holder of a cluster client certificate that has a
// grant. The caller must have verified that the client holds the key of the presented certificate.
// EnrolHolder performs all other checks.
func (e *EST) EnrolHolder(ctx context.Context, name string, presented *x509.Certificate, csr []byte) (*Signed, error) {
	if err := e.own.ready(); err != nil {
		return nil, err
	}
	refused := pkitypes.ErrNoGrant.WithHint("%q is not a client certificate of this cluster with a grant (holdfast ca grant %s --client). To renew a certificate issued by %s, use simplereenroll", presented.Subject, name, name)
	holder, ok := e.clientCertificate(presented)
	if noteCertificate(ctx, presented, holder); !ok {
		return nil, refused
	}
	if revoked, err := e.row(ctx, state.RevokedKey(holder)); err != nil || revoked != nil {
		return nil, cmp.Or[error](err, refused)
	}
	row := func(key []byte) ([]byte, error) { return e.row(ctx, key) }
	if cut, err := CutOff(row, policy.RoleClient, holder, presented); err != nil || cut {
		return nil, cmp.Or[error](err, refused)
	}
	g, err := e.grants.grantOfName(ctx, presented.Subject.CommonName, name)
	if err != nil {
		return nil, err
	}
	if g == nil {
		return nil, refused
	}
	return e.enrol(ctx, name, g, SignRequest{CSR: csr, holder: holder})
}

// enrol issues a certificate under a grant. An EST request cannot select a profile, so enrol uses
// the profile in the EST settings. If the grant does not allow that profile, enrol uses the first
// profile that the grant allows.
func (e *EST) enrol(ctx context.Context, name string, g *pkitypes.Grant, r SignRequest) (*Signed, error) {
	s, err := e.enabled(ctx, g.Authority)
	if err != nil {
		return nil, err
	}
	if r.Profile = s.Profile; !slices.Contains(g.Limits.Profiles, r.Profile) && len(g.Limits.Profiles) > 0 {
		r.Profile = g.Limits.Profiles[0]
	}
	r.Authority = name
	return e.signing.Request(ctx, policy.Principal{}, g, r)
}

// clientCertificate returns the issuer and serial number of cert if it was issued by the built-in
// client issuer and is within its validity period.
func (e *EST) clientCertificate(cert *x509.Certificate) (policy.Certificate, bool) {
	trust, now := e.own.Trusted(), e.o.Now()
	for _, g := range trust.generations() {
		issuer := g.Issuers[policy.RoleClient]
		if issuer != nil && cert.CheckSignatureFrom(issuer) == nil && !now.Before(cert.NotBefore) && !now.After(cert.NotAfter) {
			return certs.Name(cert, issuer), true
		}
	}
	return policy.Certificate{}, false
}

// RenewPresented is like Renewals.Renew for a certificate that the client presented in a TLS
// handshake. If name is empty, the certificate's CA is used.
func (e *EST) RenewPresented(ctx context.Context, name string, presented *x509.Certificate, request []byte) (*Signed, error) {
	if err := e.own.ready(); err != nil {
		return nil, err
	}
	noteCertificate(ctx, presented, policy.Certificate{})
	csr, err := certs.ParseRequest(request)
	if err != nil {
		return nil, err
	}
	if len(presented.Raw) > maxCertificateBytes {
		return nil, pkitypes.ErrBadRequest.WithHint("the certificate is %d bytes long, but the limit is %d", len(presented.Raw), maxCertificateBytes)
	}
	issuer, err := e.renewals.issuerOf(ctx, presented)
	if err != nil {
		return nil, err
	}
	own := issuer.Name
	if issuer.former {
		own = issuer.baseName()
	}
	if name != "" && name != own {
		return nil, pkitypes.ErrUnknownIssuer.WithHint("the certificate was not issued by %s; renew it with the CA %s", name, own)
	}
	if _, err := e.enabled(ctx, own); err != nil {
		return nil, err
	}
	return e.renewals.renewFor(ctx, issuer, presented, csr)
}

// ServedByEST returns the CA with the given name if it serves EST.
func (e *EST) ServedByEST(ctx context.Context, name string) (*CA, error) {
	if _, err := e.enabled(ctx, name); err != nil {
		return nil, err
	}
	n, err := e.directory.Lookup(ctx, name)
	if err == nil && n.Certificate() == nil {
		err = pkitypes.ErrAwaitingCertificate
	}
	return n, err
}

// enabled returns the settings of a CA, or an error if the CA does not serve EST.
func (e *EST) enabled(ctx context.Context, name string) (pkitypes.ESTSettings, error) {
	s, err := e.EST(ctx, name)
	if err == nil && !s.On {
		err = errESTOff(name)
	}
	return s, err
}

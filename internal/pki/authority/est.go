package authority

import (
	"cmp"
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

const (
	actionEST = "est settings"
	estPrefix = "est/"
	// mostEST is how many authorities are looked at when a request names none.
	mostEST = 2
)

func errESTOff(name string) error {
	return pkitypes.ErrESTOff.WithHint("an admin turns it on for an authority: holdfast ca est %s --on", name)
}

// EST keeps the EST settings of authorities, and enrols and renews by them.
type EST struct {
	*base
	own       *ClusterIssuers
	directory *Directory
	grants    *Grants
	signing   *Signing
	renewals  *Renewals
}

// EST returns the settings of an authority.
func (e *EST) EST(ctx context.Context, name string) (pkitypes.ESTSettings, error) {
	var s pkitypes.ESTSettings
	if !validName(name) {
		return s, nil
	}
	data, err := e.row(ctx, []byte(estPrefix+name))
	if err == nil && data != nil {
		if err = json.Unmarshal(data, &s); err != nil {
			err = fmt.Errorf("the row of EST for %s: %w", name, err)
		}
	}
	return s, err
}

// ChangeEST changes the settings of an authority. An empty profile keeps the stored one.
func (e *EST) ChangeEST(ctx context.Context, who policy.Principal, name string, to pkitypes.ESTSettings) error {
	if err := e.mayAdminister(who, actionEST); err != nil {
		return err
	}
	n, err := e.directory.Lookup(ctx, name)
	if err != nil {
		return err
	}
	stored, err := e.EST(ctx, name)
	if err != nil {
		return err
	}
	to.Profile = cmp.Or(to.Profile, stored.Profile)
	switch {
	case n.Mode == pkitypes.ModeRole || n.Mode == pkitypes.ModeRoot:
		return pkitypes.ErrBadRequest.WithHint("%s is the cluster's own, whose certificates give rights in it: make an authority for EST (holdfast ca init NAME)", n.Name)
	case !n.certify:
		return pkitypes.ErrBadRequest.WithHint("%s is replaced, or replaces another one: name %s", n.Name, n.successor())
	case !to.On && to.Profile == stored.Profile: // the policy may no longer have that profile
	case to.Profile == "":
		if to.Profile = "server"; !slices.Contains(n.Policy.Profiles, to.Profile) {
			return pkitypes.ErrBadRequest.WithHint("say what the certificates are for, with --profile: %s", strings.Join(n.Policy.Profiles, ", "))
		}
	case !slices.Contains(n.Policy.Profiles, to.Profile):
		return pkitypes.ErrBadRequest.WithHint("the authority has no profile %q, but %s", to.Profile, strings.Join(n.Policy.Profiles, ", "))
	}
	if err := e.o.Core.RecordControl(who, actionEST, fmt.Sprintf("%s: %+v", name, to)); err != nil {
		return err
	}
	row, err := putJSON([]byte(estPrefix+name), to)
	if err != nil {
		return err
	}
	_, err = e.commit(ctx, who, nil, row)
	return err
}

// OnlyEST returns the only authority that serves EST, for requests that name none.
func (e *EST) OnlyEST(ctx context.Context) (string, error) {
	names, err := e.serveEST(ctx, mostEST)
	switch {
	case err != nil:
		return "", err
	case len(names) == 0:
		return "", errESTOff("NAME")
	case len(names) > 1:
		return "", pkitypes.ErrESTOff.WithHint("several authorities serve EST: name one in the address, /.well-known/est/NAME/…")
	}
	return names[0], nil
}

// ServesEST reports whether an authority serves EST, as far as this member knows.
func (e *EST) ServesEST(ctx context.Context) bool {
	names, err := e.serveEST(ctx, 1)
	return err == nil && len(names) > 0
}

// serveEST returns the first authorities that serve EST; all if most is 0.
func (e *EST) serveEST(ctx context.Context, most int) (names []string, err error) {
	err = e.scan(ctx, storage.Span{Start: []byte(estPrefix), End: []byte("est0")}, true, func(kv *mvcc.KV) error {
		var s pkitypes.ESTSettings
		if err := json.Unmarshal(kv.Value, &s); err != nil {
			return fmt.Errorf("the row %s: %w", kv.Key, err)
		}
		if s.On {
			names = append(names, strings.TrimPrefix(string(kv.Key), estPrefix))
		}
		if most > 0 && len(names) == most {
			return errStop
		}
		return nil
	})
	if errors.Is(err, errStop) {
		err = nil
	}
	return names, err
}

// EnrolWithToken issues a certificate over EST to the holder of a request token. name may be empty: the authority is that of the token.
func (e *EST) EnrolWithToken(ctx context.Context, name string, token certs.Token, csr []byte) (*Signed, error) {
	g, err := e.grants.GrantOfToken(ctx, token)
	if err != nil {
		return nil, err
	}
	return e.enrol(ctx, name, g, SignRequest{CSR: csr})
}

// EnrolHolder does the same for the holder of a client certificate of the cluster that has a grant. The caller has checked that shown is in the hands of
// whoever asks, and nothing else.
func (e *EST) EnrolHolder(ctx context.Context, name string, shown *x509.Certificate, csr []byte) (*Signed, error) {
	if err := e.own.ready(); err != nil {
		return nil, err
	}
	refused := pkitypes.ErrNoGrant.WithHint("the certificate %q is none of a client of this cluster with a grant (holdfast ca grant %s --client). To renew a certificate of %s itself, use simplereenroll", shown.Subject, name, name)
	holder, ok := e.clientCertificate(shown)
	if showCertificate(ctx, shown, holder); !ok {
		return nil, refused
	}
	if revoked, err := e.row(ctx, state.RevokedKey(holder)); err != nil || revoked != nil {
		if err == nil {
			err = refused
		}
		return nil, err
	}
	g, err := e.grants.grantOfName(ctx, shown.Subject.CommonName, name)
	if err != nil {
		return nil, err
	}
	if g == nil {
		return nil, refused
	}
	return e.enrol(ctx, name, g, SignRequest{CSR: csr, holder: holder})
}

// enrol requests a certificate with a grant. EST has no way to say what the certificate is for: it gets the profile of the settings, or, where the grant
// does not allow that, the first that it allows.
func (e *EST) enrol(ctx context.Context, name string, g *Grant, r SignRequest) (*Signed, error) {
	s, err := e.EST(ctx, g.Authority)
	if err != nil {
		return nil, err
	}
	if !s.On {
		return nil, errESTOff(g.Authority)
	}
	if r.Profile = s.Profile; !slices.Contains(g.Limits.Profiles, r.Profile) && len(g.Limits.Profiles) > 0 {
		r.Profile = g.Limits.Profiles[0]
	}
	r.Authority = name
	return e.signing.Request(ctx, policy.Principal{}, g, r)
}

// clientCertificate returns the name of a certificate if the cluster's issuer of clients has issued it and it is valid now.
func (e *EST) clientCertificate(cert *x509.Certificate) (policy.Certificate, bool) {
	trust, now := e.own.Trusted(), e.o.Now()
	generations := []*Generation{&trust.Signs}
	if trust.Other != nil {
		generations = append(generations, trust.Other)
	}
	for _, g := range generations {
		issuer := g.Issuers[policy.RoleClient]
		if issuer != nil && cert.CheckSignatureFrom(issuer) == nil && !now.Before(cert.NotBefore) && !now.After(cert.NotAfter) {
			return certs.Name(cert, issuer), true
		}
	}
	return policy.Certificate{}, false
}

// RenewShown issues a certificate that replaces one that its holder has shown in a TLS handshake, as Renew does. name may be empty: the authority is that
// of the certificate.
func (e *EST) RenewShown(ctx context.Context, name string, shown *x509.Certificate, request []byte) (*Signed, error) {
	if err := e.own.ready(); err != nil {
		return nil, err
	}
	showCertificate(ctx, shown, policy.Certificate{})
	csr, err := certs.ParseRequest(request)
	if err != nil {
		return nil, err
	}
	if len(shown.Raw) > maxHeld {
		return nil, pkitypes.ErrBadRequest.WithHint("the certificate has %d bytes; %d are allowed", len(shown.Raw), maxHeld)
	}
	issuer, err := e.renewals.issuerOf(ctx, shown)
	if err != nil {
		return nil, err
	}
	own := issuer.Name
	if issuer.former {
		own = issuer.successor()
	}
	if name != "" && name != own {
		return nil, pkitypes.ErrForeign.WithHint("%s has not issued it, but %s: renew it there", name, own)
	}
	s, err := e.EST(ctx, own)
	if err != nil {
		return nil, err
	}
	if !s.On {
		return nil, errESTOff(own)
	}
	return e.renewals.renewFor(ctx, issuer, shown, csr)
}

// ServedByEST returns an authority if it serves EST.
func (e *EST) ServedByEST(ctx context.Context, name string) (*Named, error) {
	s, err := e.EST(ctx, name)
	if err != nil {
		return nil, err
	}
	if !s.On {
		return nil, errESTOff(name)
	}
	n, err := e.directory.Lookup(ctx, name)
	if err == nil && n.Certificate() == nil {
		err = pkitypes.ErrWaiting
	}
	return n, err
}

package authority

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/idtoken"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// An OIDC grant has no secret. The grant can be used by any workload that has a matching token
// signed by the grant's issuer.

// maxOIDCGrants limits the work per request, because each request reads all OIDC grants of the
// CA.
const maxOIDCGrants = 200

var errNoOIDCGrant = fault.New(fault.Denied, "no grant of this CA accepts the OIDC token")

// workload is the verified holder of an OIDC grant.
type workload struct {
	subject string
	limits  certs.Limits // placeholders are replaced with the token's claims
}

// limitWorkloads validates and normalizes the limits of an OIDC grant, whose names and hosts may
// contain {CLAIM} placeholders.
func limitWorkloads(p *certs.Policy, r GrantRequest, own certs.DN) (certs.Limits, error) {
	if err := r.OIDC.Check(); err != nil {
		return certs.Limits{}, err
	}
	if r.Authority == ClientCA && r.Limits.MaxLife == 0 {
		r.Limits.MaxLife = defaultWorkloadLife
	}
	sample, err := expand(r.Limits, func(string) (string, bool) { return "x", true })
	if err != nil {
		return sample, certs.ErrBadPolicy.WithHint("%s", fault.From(err).Hint)
	}
	limits, err := p.Limit(sample, r.To, own)
	if err != nil {
		return limits, err
	}
	for i, host := range r.Limits.Hosts { // Limit has prefixed each pattern with its type
		limits.Hosts[i] = strings.TrimSuffix(limits.Hosts[i], sample.Hosts[i]) + host
	}
	copy(limits.Names, r.Limits.Names)
	if len(r.Limits.Hosts) == 0 && len(p.SANs) > 0 { // Limit has seen only the sample's names
		limits.Hosts, limits.HostSource = certs.HostsOfNames(limits.Names)
	}
	return limits, nil
}

// expand replaces the placeholders in l with claims. A claim can never widen a pattern, because it
// cannot contain a wildcard and fills at most one label of a host name.
func expand(l certs.Limits, claim func(name string) (string, bool)) (_ certs.Limits, err error) {
	l.Names, l.Hosts = slices.Clone(l.Names), slices.Clone(l.Hosts)
	for i := 0; i < len(l.Names) && err == nil; i++ {
		l.Names[i], err = idtoken.Expand(l.Names[i], "._:/@+", claim)
	}
	for i := 0; i < len(l.Hosts) && err == nil; i++ {
		host, path := l.Hosts[i], ""
		if before := beforePath.FindString(host); before != "" {
			host, path = before, host[len(before):]
		}
		if host, err = idtoken.Expand(host, "", claim); err == nil {
			path, err = idtoken.Expand(path, "._/", claim)
		}
		l.Hosts[i] = host + path
	}
	return l, err
}

// beforePath matches the scheme and the host of a URI. The name of a claim may contain a slash.
var beforePath = regexp.MustCompile(`^[^{]*://(\{[^}]*\}|[^/{])*`)

// oidcGrants returns the usable OIDC grants of a CA, and the index rows of the grants that are no
// longer usable.
func (gs *Grants) oidcGrants(ctx context.Context, authority string) (list []*pkitypes.Grant, over []*mvcc.KV, err error) {
	prefix := caspace.OIDCRows + authority + "/"
	err = gs.space.Scan(ctx, caspace.Prefix(prefix), false, func(index *mvcc.KV) error {
		r, err := gs.appliedGrant(ctx, string(index.Key[len(prefix):]))
		if err != nil || r == nil {
			return err
		}
		if r.OIDC != nil && r.HasUsesLeft(gs.o.Now()) {
			list = append(list, &r.Grant)
		} else {
			over = append(over, index)
		}
		return nil
	})
	return list, over, err
}

// indexOIDC returns the index row for a new OIDC grant. It also deletes the index rows of grants
// that are no longer usable.
func (gs *Grants) indexOIDC(ctx context.Context, g *pkitypes.Grant) (*state.Put, error) {
	level := credentialLevel
	if g.Authority == ClientCA { // earlier releases would issue certificates without a subject
		level = state.AgentLevel
	}
	if err := gs.requireLevel(ctx, level); err != nil {
		return nil, err
	}
	list, over, err := gs.oidcGrants(ctx, g.Authority)
	if err != nil {
		return nil, err
	}
	if err := gs.requireSubject(g); err != nil {
		return nil, err
	}
	if len(list) >= maxOIDCGrants && !slices.ContainsFunc(list, func(o *pkitypes.Grant) bool { return o.ID == g.ID }) {
		remedy := "use {CLAIM} placeholders in names to cover several workloads with one grant"
		if g.Authority == ClientCA {
			remedy = "revoke the grants that are no longer used; see: holdfast ca grants client"
		}
		return nil, fault.New(fault.Conflict, "the CA has too many OIDC grants").WithHint("the limit is %d per CA; %s", maxOIDCGrants, remedy)
	}
	return caspace.Put([]byte(caspace.OIDCRows+g.Authority+"/"+g.ID), nil), gs.remove(ctx, over)
}

// RequestAsWorkload issues a certificate to the holder of an OIDC token. It uses the first grant of
// the CA that accepts the token and allows the request.
func (s *Signing) RequestAsWorkload(ctx context.Context, token string, r SignRequest) (*Signed, error) {
	issuer, subject, err := idtoken.Peek(token)
	NoteCredential(ctx, fmt.Sprintf("OIDC token of %.256q from %.256q", subject, issuer), false)
	if err != nil {
		return nil, err
	}
	if !validName(r.Authority) {
		return nil, pkitypes.ErrBadRequest.WithHint("a request with an OIDC token must specify a CA")
	}
	list, _, err := s.grants.oidcGrants(ctx, r.Authority)
	if err != nil {
		return nil, err
	}
	var refusal error = errNoOIDCGrant.WithHint("no grant trusts the issuer %.256q: see `holdfast ca grants %s`", issuer, r.Authority)
	if r.Authority == ClientCA {
		list = slices.DeleteFunc(list, func(g *pkitypes.Grant) bool { return g.OIDC.Claims["sub"] != subject })
		refusal = errNoOIDCGrant.WithHint("no grant trusts %.256q from the issuer %.256q: see `holdfast ca grants client`", subject, issuer)
	}
	accepted := false
	for _, g := range list {
		if g.OIDC.URL != issuer {
			continue
		}
		claims, err := s.o.Tokens.Verify(ctx, g.OIDC, token)
		if err != nil {
			if !accepted {
				refusal = err
			}
			continue
		}
		accepted = true
		NoteCredential(ctx, fmt.Sprintf("OIDC token of %q with grant %s to %q", subject, g.ID, g.To), true)
		if refusal = s.requireSubject(g); refusal != nil {
			continue
		}
		r.workload = &workload{subject: subject}
		if r.workload.limits, refusal = expand(g.Limits, claims.Text); refusal != nil {
			continue
		}
		signed, err := s.Request(ctx, policy.Principal{}, g, r)
		if !errors.Is(err, certs.ErrLimits) {
			return signed, err
		}
		refusal = err
	}
	return nil, refusal
}

package authority

import (
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
)

// accountGrant binds the service account of i.token to the subject web.
func (i tokenIssuer) accountGrant() GrantRequest {
	r := GrantRequest{Authority: ClientCA, To: "web", Life: time.Hour, OIDC: i.trust()}
	r.OIDC.Claims["sub"] = "system:serviceaccount:prod:web"
	return r
}

func TestClientCARefusesWiderGrants(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	issuer := newTokenIssuer(h)
	h.setRole(access.Create, "web", policy.OperatorRole)
	h.setRole(access.Create, "ann", policy.AdminRole)
	for what, c := range map[string]struct {
		change func(*GrantRequest)
		want   error
	}{
		"the admin CA":        {func(r *GrantRequest) { r.Authority = "admin" }, pkitypes.ErrBadRequest},
		"a request token":     {func(r *GrantRequest) { r.OIDC = nil }, pkitypes.ErrBadRequest},
		"a whole namespace":   {func(r *GrantRequest) { delete(r.OIDC.Claims, "sub") }, pkitypes.ErrBadRequest},
		"several accounts":    {func(r *GrantRequest) { r.OIDC.Claims["sub"] += "*" }, pkitypes.ErrBadRequest},
		"other names":         {func(r *GrantRequest) { r.Limits.Names = []string{"db"} }, pkitypes.ErrBadRequest},
		"hosts":               {func(r *GrantRequest) { r.Limits.Hosts = []string{"db"} }, pkitypes.ErrBadRequest},
		"a pattern as holder": {func(r *GrantRequest) { r.To = "*" }, errNoSubject},
		"an unknown holder":   {func(r *GrantRequest) { r.To = "db" }, errNoSubject},
		"an admin as holder":  {func(r *GrantRequest) { r.To = "ann" }, errNoSubject},
	} {
		r := issuer.accountGrant()
		c.change(&r)
		_, _, err := h.Grants.Grant(t.Context(), h.admin, r)
		h.wantError(what, err, c.want)
	}
}

func TestCAOperatorCannotManageGrantsOfClientCA(t *testing.T) {
	t.Parallel()
	h, ctx := newHouse(t), t.Context()
	h.setRole(access.Create, "web", policy.CAOperatorRole)
	operator := policy.NewHolder("web", policy.Certificate{Issuer: "bb", Serial: "02"}, policy.RoleClient, false)
	r := newTokenIssuer(h).accountGrant()
	_, _, err := h.Grants.Grant(ctx, operator, r)
	h.kind("creating", err, fault.Denied)
	g, _ := h.grantTo(r)
	_, err = h.Grants.RevokeGrant(ctx, operator, g.ID)
	h.kind("revoking", err, fault.Denied)
	_, err = h.Revoker.RevokeGranted(ctx, operator, g.ID, "", "")
	h.kind("revoking the certificates", err, fault.Denied)
}

func TestServiceAccountGetsOnlyItsOwnName(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	stranger, issuer := newTokenIssuer(h), newTokenIssuer(h)
	for _, name := range []string{"web", "db"} {
		h.setRole(access.Create, name, policy.OperatorRole)
		r := issuer.accountGrant()
		r.To, r.OIDC.Claims["sub"] = name, "system:serviceaccount:prod:"+name
		h.grantTo(r)
	}
	request := func(token, subject string, hosts ...string) (*Signed, error) {
		dn, err := certs.ParseDN(subject)
		h.check(err)
		return h.asWorkload(token)(SignRequest{Authority: ClientCA, Subject: dn, CSR: h.requestFor("web", hosts)})
	}
	own := issuer.token(nil)
	for what, c := range map[string][]string{
		"another subject":    {own, "/CN=db"},
		"an unused name":     {own, "/CN=Web"},
		"two names":          {own, "/CN=web/CN=db"},
		"a host as name":     {own, "/CN=db.example", "db.example"},
		"another account":    {issuer.token(map[string]any{"sub": "system:serviceaccount:prod:db"}), "/CN=web"},
		"an unknown account": {issuer.token(map[string]any{"sub": "system:serviceaccount:prod:web2"}), "/CN=web"},
		"another audience":   {issuer.token(map[string]any{"aud": "kubernetes"}), "/CN=web"},
		"another cluster":    {stranger.token(nil), "/CN=web"},
	} {
		_, err := request(c[0], c[1], c[2:]...)
		h.kind(what, err, fault.Denied)
	}
	signed, err := request(own, "/CN=web")
	h.check(err)
	if life := signed.Chain[0].NotAfter.Sub(h.now); signed.Renewable || life > 24*time.Hour {
		t.Errorf("renewable: %t, lifetime %s; want at most one day without renewal", signed.Renewable, life)
	}
	_, err = h.o.Core.Access.Change(t.Context(), h.admin, access.Change{Ops: []access.Op{{Verb: access.Delete, Object: access.Named(access.KindSubject, "web")}}})
	h.check(err)
	_, err = request(own, "/CN=web")
	h.wantError("a deleted subject", err, errNoSubject)
}

func TestExpiredCertificatesOfPodsNeedNoWork(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	h, ctx := newHouse(t), t.Context()
	issuer := newTokenIssuer(h)
	h.setRole(access.Create, "web", policy.OperatorRole)
	r := issuer.accountGrant()
	r.Life, r.Limits.MaxLife = 90*day, certs.Duration(30*day)
	g, _ := h.grantTo(r)
	startPods := func() {
		for range grantedPage + 1 {
			_, err := h.asWorkload(issuer.token(nil))(SignRequest{Authority: ClientCA, CSR: h.csr(h.key(), "web")})
			h.check(err)
		}
	}
	startPods()
	h.now = h.now.Add(31 * day)
	if _, count, err := h.Expirations.ExpiringSoon(ctx, 1); err != nil || count != 0 {
		t.Errorf("status reports %d certificates (%v), want none", count, err)
	}
	n := h.ClusterIssuers.roleCA(ClientCA)
	if list, _, err := h.Revoker.findTargetsByName(ctx, n, certs.KeyDigest(n.Certificate()), "web", 0, new(string)); err != nil || len(list) != 0 {
		t.Errorf("a revocation by name selects %d certificates (%v), want none", len(list), err)
	}
	startPods()
	_, err := h.Grants.RevokeGrant(ctx, h.admin, g.ID)
	h.check(err)
	first, err := h.Revoker.RevokeGranted(ctx, h.admin, g.ID, "", "")
	h.check(err)
	last, err := h.Revoker.RevokeGranted(ctx, h.admin, g.ID, first.Next, "")
	h.check(err)
	if len(first.Revoked) != grantedPage || first.Next == "" || len(last.Revoked) != 1 || last.Next != "" {
		t.Errorf("two calls revoked %d and %d certificates, want a full page and one", len(first.Revoked), len(last.Revoked))
	}
}

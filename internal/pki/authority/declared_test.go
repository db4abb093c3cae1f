package authority

import (
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/certs"
)

func declaredGrant(issuer tokenIssuer) GrantRequest {
	return GrantRequest{Name: "pods", Authority: "web", To: "shop", OIDC: issuer.trust(), Limits: everyHost(), Life: 40 * 24 * time.Hour}
}

func TestDeclaredGrantIsRefused(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.create("web")
	h.create("other")
	issuer := newTokenIssuer(h)
	g, _ := h.grantTo(declaredGrant(issuer))
	token, _ := h.grantTo(GrantRequest{Authority: "web", To: "shop"})
	for what, change := range map[string]func(*GrantRequest){
		"another CA":        func(r *GrantRequest) { r.Authority = "other" },
		"another holder":    func(r *GrantRequest) { r.To = "bob" },
		"another kind":      func(r *GrantRequest) { r.OIDC, r.Client = nil, true },
		"a secret":          func(r *GrantRequest) { r.Name, r.OIDC = "new", nil },
		"the ID of a token": func(r *GrantRequest) { r.Name = token.ID },
		"an invalid name":   func(r *GrantRequest) { r.Name = "a/b" },
		"two lifetimes":     func(r *GrantRequest) { r.Expires = h.now.Add(time.Hour) },
		"eleven years":      func(r *GrantRequest) { r.Life, r.Expires = 0, h.now.AddDate(11, 0, 0) },
	} {
		r := declaredGrant(issuer)
		change(&r)
		_, _, err := h.Grants.Grant(t.Context(), h.admin, r)
		h.kind(what, err, fault.Invalid)
	}
	_, err := h.Grants.RevokeGrant(t.Context(), h.admin, g.ID)
	h.check(err)
	_, _, err = h.Grants.Grant(t.Context(), h.admin, declaredGrant(issuer))
	h.wantError("a revoked grant", err, errDeclaredRevoked)
}

func TestGrantInUseIsReportedUntilItIsRenewed(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.create("web")
	issuer := newTokenIssuer(h)
	r := declaredGrant(issuer)
	first, _ := h.grantTo(r)
	h.grantTo(GrantRequest{Name: "unused", Authority: "web", To: "bob", Client: true, Life: r.Life})
	h.obtain("a.example", h.asWorkload(issuer.token(nil)))
	reported := func(day, want int) {
		t.Helper()
		h.now = first.Created.AddDate(0, 0, day)
		if list, err := h.Expirations.ExpiringGrants(t.Context()); err != nil || len(list) != want {
			t.Errorf("on day %d, got %v (%v), want %d grants", day, list, err, want)
		}
	}
	reported(29, 0)
	reported(31, 1)
	if again, _ := h.grantTo(r); again.ID != first.ID || !again.Expires.Equal(first.Expires) {
		t.Errorf("the same request changed %+v to %+v", first, again)
	}
	reported(41, 1)
	reported(48, 0)
	r.Life *= 2
	h.grantTo(r)
	reported(49, 0)
	h.obtain("b.example", h.asWorkload(issuer.token(nil)))
	reported(61, 1)
}

func TestDeclaredChangeRestoresNothing(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.create("web")
	change := func(declared bool, sans ...string) error {
		p := certs.DefaultPolicy()
		p.SANs = sans
		_, err := h.Lifecycle.ChangePolicy(WithDeclared(t.Context(), declared), h.admin, "web", p, 0)
		return err
	}
	h.check(change(true, "dns:a.example", "dns:b.example"))
	h.check(change(false, "dns:a.example"))
	h.wantError("a withdrawn pattern", change(true, "dns:b.example", "dns:c.example"), errWithdrawn)
	h.check(change(true, "dns:c.example"))
	h.check(change(true, "dns:a.example")) // only the file had removed it

	h.check(h.NoteRemovedName(t.Context(), "shop"))
	_, _, err := h.Grants.Grant(t.Context(), h.admin, declaredGrant(newTokenIssuer(h)))
	h.wantError("a removed holder", err, errNameRemoved)
}

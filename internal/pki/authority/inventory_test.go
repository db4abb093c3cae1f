package authority

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/state"
)

// credentials returns all pages of a query.
func (h *house) credentials(q pkitypes.CredentialQuery) (all []pkitypes.Credential) {
	h.t.Helper()
	for {
		page, err := h.Inventory.Credentials(h.t.Context(), q)
		h.check(err)
		if all, q.From = append(all, page.Credentials...), page.Next; q.From == "" {
			return all
		}
	}
}

// wantCredentials checks the result of a query, each credential as "KIND SUBJECT".
func (h *house) wantCredentials(q pkitypes.CredentialQuery, want ...string) {
	h.t.Helper()
	var got []string
	for _, c := range h.credentials(q) {
		got = append(got, c.Kind+" "+c.Subject)
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		h.t.Errorf("%+v selects %q, want %q", q, got, want)
	}
}

func TestInventory(t *testing.T) {
	t.Parallel()
	h, ctx := newHouse(t), t.Context()
	_, err := h.Inventory.Credentials(ctx, pkitypes.CredentialQuery{Kind: "password"})
	h.wantError("an unknown kind", err, pkitypes.ErrBadRequest)
	h.wantCredentials(pkitypes.CredentialQuery{})

	h.create("web")
	h.renew(h.hostAdmin(h.o.Member))
	bob := h.issue("client", "", "bob", 0)
	_, err = h.Joining.CreateToken(ctx, h.admin, time.Hour)
	h.check(err)
	issuer := newTokenIssuer(h)
	var grants []*pkitypes.Grant
	for _, r := range []GrantRequest{{To: "token"}, {To: "bob", Client: true}, {To: "cfssl", CFSSL: true}, {To: "pods", OIDC: issuer.trust()}, {To: "once", Uses: 1, Limits: everyHost()}} {
		r.Authority = "web"
		g, _ := h.grantTo(r)
		grants = append(grants, g)
	}
	h.obtain("a.example", h.withGrant(grants[4]))
	h.wantCredentials(pkitypes.CredentialQuery{},
		"admin admin", "admin admin", "cfssl-key cfssl", "client bob", "client-grant bob", "join-token ", "oidc-grant pods", "request-token once", "request-token token")
	h.wantCredentials(pkitypes.CredentialQuery{Kind: kindCertificate}, "certificate a.example")
	h.wantCredentials(pkitypes.CredentialQuery{Shared: true}, "cfssl-key cfssl")
	h.wantCredentials(pkitypes.CredentialQuery{By: "once"}, "certificate a.example")
	for _, c := range h.credentials(pkitypes.CredentialQuery{}) {
		host := c.Via == viaHost && c.Member == memberName(h.o.Member) && c.Renewable
		if c.ID == "" || c.Created.IsZero() || c.Expires.IsZero() || !host && (c.By != "ann" || c.Parent != ParentOf(h.admin)) {
			t.Errorf("%+v", c)
		}
	}

	h.revoke("client", bob, "")
	for _, g := range grants[1:4] {
		_, err := h.Grants.RevokeGrant(ctx, h.admin, g.ID)
		h.check(err)
	}
	h.wantCredentials(pkitypes.CredentialQuery{}, "admin admin", "admin admin", "join-token ", "request-token once", "request-token token")
	h.now = h.now.Add(LeafLifetime + time.Hour)
	h.wantCredentials(pkitypes.CredentialQuery{}, "request-token once")
}

// TestInventoryOfExpiredCertificates: a certificate gives access for as long as it can be renewed.
func TestInventoryOfExpiredCertificates(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.create("web")
	g, _ := h.grantTo(GrantRequest{Authority: "web", To: "ci", Limits: everyHost()})
	h.obtain("acme.example", h.withACME)
	h.obtain("granted.example", h.withGrant(g))
	last := h.renew(h.issue("web", "client", "renewed", 0))
	q := pkitypes.CredentialQuery{Kind: kindCertificate}
	h.now = last.NotAfter.Add(time.Hour)
	h.wantCredentials(q, "certificate granted.example", "certificate renewed")
	_, err := h.Grants.RevokeGrant(t.Context(), h.admin, g.ID)
	h.check(err)
	h.wantCredentials(q, "certificate renewed")
	h.replace("web", pkitypes.Staged, pkitypes.Applied, pkitypes.Idle)
	h.wantCredentials(q, "certificate renewed")
	_, err = h.Revoker.Revoke(t.Context(), h.admin, RevokeRequest{Authority: "web", CommonName: "renewed"})
	h.check(err)
	h.wantCredentials(q)
}

func TestInventoryOfOneAdmin(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.create("web")
	first, namesake := h.issue("admin", "", "bob", 0), h.issue("admin", "", "bob", 0)
	second, ann := h.renew(first), h.admin
	for name, c := range map[string]held{"first": first, "second": second, "namesake": namesake} {
		h.admin = h.as("admin", policy.RoleAdmin, c)
		h.grantTo(GrantRequest{Authority: "web", To: name})
	}
	h.recordAsBefore("client", h.issue("client", "", "earlier", 0))
	h.admin = h.as("admin", policy.RoleAdmin, first)
	h.issue("web", "client", "issued", 0)
	h.admin = ann
	h.revoke("admin", second, "")
	h.wantCredentials(pkitypes.CredentialQuery{Admins: []string{second.SerialNumber.Text(16)}},
		"certificate issued", "client earlier", "request-token first", "request-token second")
	h.wantCredentials(pkitypes.CredentialQuery{Admins: []string{"01"}})
}

func TestInventoryPages(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.o.Credentials = []CredentialRows{{Prefix: "acme/account/", Kinds: []string{"acme-account"}, Read: func(_ context.Context, name string, _ []byte) (*pkitypes.Credential, error) {
		return &pkitypes.Credential{ID: name, Kind: "acme-account"}, nil
	}}}
	var rows []*state.Put
	for i := range scanPage + 1 {
		rows = append(rows, caspace.Put(fmt.Appendf(nil, "acme/account/%04d", i), nil))
	}
	_, err := h.commit(t.Context(), h.o.System, nil, rows...)
	h.check(err)
	h.client("bob")
	ids := map[string]bool{}
	all := h.credentials(pkitypes.CredentialQuery{})
	for _, c := range all {
		ids[c.ID] = true
	}
	if len(all) != scanPage+2 || len(ids) != len(all) {
		t.Errorf("%d credentials, %d different ones", len(all), len(ids))
	}
}

func TestLastUse(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.create("web")
	_, token := h.grantTo(GrantRequest{Authority: "web", To: "ci", Limits: everyHost()})
	bob := h.issue("client", "", "bob", 0)
	want := func(on *house, at time.Time) {
		t.Helper()
		all := on.credentials(pkitypes.CredentialQuery{})
		if len(all) != 2 || !all[0].LastUsed.Equal(at) || !all[1].LastUsed.Equal(at) {
			t.Errorf("%+v, want %v", all, at)
		}
	}
	use := func(after time.Duration) time.Time {
		h.now = h.now.Add(after)
		_, err := h.ask(token, "", "a.example")
		h.check(err)
		h.checkIn("client", bob)
		return h.now
	}
	other := &house{Authority: New(h.o), t: t} // another member
	h.check(other.ClusterIssuers.Load(t.Context()))
	if _, err := h.ask(certs.Token{ID: token.ID}, "", "a.example"); err == nil {
		t.Error("a token without its secret was accepted")
	}
	want(h, time.Time{})
	first := use(time.Minute)
	want(h, first)
	want(other, time.Time{})
	h.check(h.Usage.Flush(t.Context()))
	want(other, first)
	use(usedPrecision / 2)
	h.check(h.Usage.Flush(t.Context()))
	want(other, first)
	last := use(usedPrecision / 2)
	h.check(h.Usage.Flush(t.Context()))
	want(other, last)
}

func TestRevokeJoinToken(t *testing.T) {
	t.Parallel()
	h, ctx := newHouse(t), t.Context()
	revoked, err := h.Joining.CreateToken(ctx, h.admin, time.Hour)
	h.check(err)
	kept, err := h.Joining.CreateToken(ctx, h.admin, time.Hour)
	h.check(err)
	h.wantError("a client", h.Joining.RevokeToken(ctx, h.as("client", policy.RoleClient, h.issue("client", "", "bob", 0)), memberName(kept.ID)), errNotAdmin)
	for _, id := range []string{"", "x", "0000000000000001", "request/" + memberName(kept.ID)} {
		h.wantError("the ID "+id, h.Joining.RevokeToken(ctx, h.admin, id), pkitypes.ErrNoSuchToken)
	}
	for range 2 {
		h.check(h.Joining.RevokeToken(ctx, h.admin, memberName(revoked.ID)))
	}
	h.wantError("a revoked token", h.admit(ctx, revoked.Text()), pkitypes.ErrBadToken)
	h.check(h.admit(ctx, kept.Text()))
	list := h.credentials(pkitypes.CredentialQuery{Kind: kindJoinToken})
	if len(list) != 1 || list[0].ID != kindJoinToken+"/"+memberName(kept.ID) || !list[0].LastUsed.Equal(h.now) || list[0].Member == "" {
		t.Errorf("%+v", list)
	}
}

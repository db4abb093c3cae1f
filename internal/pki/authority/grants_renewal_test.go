package authority

import (
	"maps"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
)

// A certificate that its grant does not renew is named before it expires, until it is replaced.
func TestUngrantedNameIsReported(t *testing.T) {
	t.Parallel()
	h, ctx := newHouse(t), t.Context()
	h.create("web")
	g := h.earlierGrant(GrantRequest{Authority: "web", To: "ci"})
	for _, host := range []string{"ci", "db", "db.example"} { // as an earlier release has issued them
		name := h.nameOf("web", h.issue("web", "client", host, 0, host))
		r, err := h.records.issued(ctx, name, false)
		h.check(err)
		r.Via, r.Grant = "", g.ID
		h.putRow(issuedKey(name.Issuer, name.Serial), r)
	}
	page, err := h.Inventory.Credentials(ctx, pkitypes.CredentialQuery{Kind: kindCertificate})
	h.check(err)
	renewable := map[string]bool{}
	for _, c := range page.Credentials {
		renewable[c.Subject] = c.Renewable
	}
	if want := map[string]bool{"ci": true, "db": false, "db.example": true}; !maps.Equal(renewable, want) {
		t.Errorf("renewable: %v, want %v", renewable, want)
	}

	wantEnding := func(want map[string]string) {
		t.Helper()
		h.now = h.now.Add(time.Minute)
		h.check(h.Expirations.pruneReminders(ctx))
		list, _, err := h.Expirations.ExpiringSoon(ctx, 10)
		h.check(err)
		got := map[string]string{}
		for _, e := range list {
			got[e.Subject] = e.UngrantedName
		}
		if !maps.Equal(got, want) {
			t.Errorf("ungranted names: %q, want %q", got, want)
		}
	}
	h.now = h.now.Add(70 * 24 * time.Hour)
	wantEnding(map[string]string{"/CN=ci": "", "/CN=db": "db", "/CN=db.example": ""})

	named, _ := h.grantTo(GrantRequest{Authority: "web", To: "ci", Limits: certs.Limits{Names: []string{"db"}}})
	_, err = h.Signing.Request(ctx, policy.Principal{}, named, SignRequest{Profile: "client", CSR: h.csr(h.key(), "db", "db")})
	h.check(err)
	wantEnding(map[string]string{"/CN=ci": "", "/CN=db.example": ""})
}

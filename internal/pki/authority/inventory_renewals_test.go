package authority

import (
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/state"
)

func TestGrantIsListedWhileItsCertificatesRenew(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.create("web")
	byAnn := pkitypes.CredentialQuery{By: "ann"}
	use := func(r GrantRequest) (*pkitypes.Grant, held) {
		r.Authority = "web"
		g, _ := h.grantTo(r)
		return g, h.obtain(r.To, h.withGrant(g))
	}

	use(GrantRequest{To: "temporary", Uses: 1, Limits: certs.Limits{MaxLife: certs.Duration(time.Hour)}})
	_, revoked := use(GrantRequest{To: "revoked", Uses: 1})
	h.revoke("web", h.renew(revoked), "")
	h.wantCredentials(byAnn)

	_, once := use(GrantRequest{To: "once", Uses: 1})
	restored, _ := use(GrantRequest{To: "restored"})
	_, err := h.space.Txn(t.Context(), []state.Compare{}, caspace.Delete(grantTokenKey(restored.ID)))
	h.check(err)
	h.wantCredentials(byAnn, "request-token once", "request-token restored")

	// The grants and their certificates expire.
	use(GrantRequest{To: "key", CFSSL: true})
	use(GrantRequest{To: "client", Client: true})
	h.grantTo(GrantRequest{Authority: "web", To: "unused"})
	h.now = once.NotAfter.Add(time.Hour)
	h.wantCredentials(byAnn, "cfssl-key key", "client-grant client", "request-token once", "request-token restored")
	h.wantCredentials(pkitypes.CredentialQuery{Shared: true})
	for _, c := range h.credentials(byAnn) {
		if !c.RenewalsOnly {
			t.Errorf("%s appears to accept requests", c.Subject)
		}
	}

	_, err = h.Grants.RevokeGrant(t.Context(), h.admin, restored.ID)
	h.check(err)
	h.wantCredentials(pkitypes.CredentialQuery{Kind: kindRequestToken}, "request-token once")
	h.now = h.now.Add(certs.DefaultRenewGrace)
	h.wantCredentials(byAnn)
}

func TestRenewableCertificateIsListedOnce(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.create("web")
	all := pkitypes.CredentialQuery{}
	h.issue("web", "client", "temporary", time.Hour)
	h.obtain("acme.example", h.withACME)
	h.wantCredentials(all)

	first := h.issue("web", "client", "vpn", 0)
	second := h.renew(first)
	h.wantCredentials(all, "certificate vpn")

	// The first certificate still renews after it has expired, although its renewal is revoked.
	h.revoke("web", second, "superseded")
	h.now = second.NotAfter.Add(time.Hour)
	h.wantCredentials(all, "certificate vpn")
	h.wantCredentials(pkitypes.CredentialQuery{By: "ann"}, "certificate vpn")
	h.renew(first)
}

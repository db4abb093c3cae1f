package authority

import (
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
)

func TestRotatedCAIsComparedInFull(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	create := func(existing bool, life time.Duration, host string) error {
		_, err := h.Lifecycle.Create(t.Context(), h.admin, CreateRequest{
			Name: "web", Mode: pkitypes.ModeInternal, Life: life, CRLURLs: []string{"http://" + host + "/crl/web.crl"}, Existing: existing,
		})
		return err
	}
	h.check(create(false, yearOff, "a.example"))
	for range 3 {
		h.check(create(true, yearOff, "a.example"))
		h.wantError("another lifetime", create(true, yearOff+6*time.Hour, "a.example"), pkitypes.ErrAuthorityExists)
		h.wantError("another URL", create(true, yearOff, "b.example"), pkitypes.ErrAuthorityExists)
		h.now = h.now.Add(24 * time.Hour)
		h.replace("web", pkitypes.Staged, pkitypes.Applied, pkitypes.Idle)
	}
}

func TestExistingCertificateMustServeTheRequest(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	asAdmin := func(r SignRequest) (*Signed, error) { return h.Signing.Sign(t.Context(), h.admin, r) }
	brief := h.issue(ClientCA, "", "bob", time.Hour)
	_, err := asAdmin(SignRequest{Authority: ClientCA, CSR: h.csr(brief.key, "bob"), Life: 10 * time.Minute, Existing: brief.Certificate})
	h.wantError("a shorter lifetime from a new issuer", err, pkitypes.ErrNotExisting)

	h.create("web")
	h.now = h.now.Add(2 * time.Hour)
	const host = "a.example"
	repeat := func(sign func(SignRequest) (*Signed, error), c held, life time.Duration) error {
		_, err := sign(SignRequest{Authority: "web", Profile: "server", CSR: h.csr(c.key, host, host), Life: life, Existing: c.Certificate})
		return err
	}
	g, _ := h.grantTo(GrantRequest{Authority: "web", To: "ci", Limits: everyHost()})
	daily := h.issue("web", "server", host, 24*time.Hour, host)
	h.check(repeat(asAdmin, daily, 24*time.Hour))
	h.wantError("a longer lifetime", repeat(asAdmin, daily, 26*time.Hour), pkitypes.ErrNotExisting)
	h.wantError("the grant's default lifetime", repeat(h.withGrant(g), daily, 0), pkitypes.ErrNotExisting)

	twin, err := asAdmin(SignRequest{Authority: "web", Profile: "client", CSR: h.csr(daily.key, "twin")})
	h.check(err)
	h.revoke("web", held{twin.Chain[0], daily.key}, "keyCompromise")
	h.wantError("a compromised key", repeat(asAdmin, daily, 24*time.Hour), pkitypes.ErrKeyCompromised)

	granted := h.obtain(host, h.withGrant(g))
	h.check(repeat(h.withGrant(g), granted, 0))
	_, err = h.Grants.RevokeGrant(t.Context(), h.admin, g.ID)
	h.check(err)
	h.wantError("a revoked grant", repeat(asAdmin, granted, 0), pkitypes.ErrNotExisting)

	h.now = granted.NotAfter.Add(time.Second)
	h.wantError("an expired certificate", repeat(asAdmin, daily, 24*time.Hour), pkitypes.ErrNotExisting)
}

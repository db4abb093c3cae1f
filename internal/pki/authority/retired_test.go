package authority

import (
	"crypto/rand"
	"testing"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/testutil/testca"
)

// replaceAll replaces the authority web and the cluster's own, to the end.
func (h *house) replaceAll() {
	h.t.Helper()
	ctx := h.t.Context()
	h.o.KeepRootKey = func([]byte) error { return nil }
	h.replace("web", pkitypes.Staged, pkitypes.Applied, pkitypes.Idle)
	_, err := h.ClusterRotation.Stage(ctx, h.admin, false)
	h.check(err)
	h.follow()
	_, err = h.ClusterRotation.Apply(ctx, h.admin)
	h.check(err)
	h.follow()
	_, err = h.ClusterRotation.Finish(ctx, h.admin)
	h.check(err)
	h.follow()
}

// TestRenewalNeedsRecordedCertificate: a replaced key and a known serial number get nothing from the new key.
func TestRenewalNeedsRecordedCertificate(t *testing.T) {
	t.Parallel()
	h, ctx := newHouse(t), t.Context()
	h.create("web")
	key, err := certs.GenerateKey(rand.Reader)
	h.check(err)
	issued, copied := map[string]held{}, map[string]held{}
	for name, profile := range map[string]string{"web": "client", "admin": ""} {
		issued[name] = h.issue(name, profile, "ann", 0)
		n, err := h.Directory.Lookup(ctx, name)
		h.check(err)
		signer, err := h.signers.signer(ctx, n)
		h.check(err)
		cert := testca.Sign(t, issued[name].Certificate, key, &testca.Pair{Cert: n.Certificate(), Key: signer}).Cert
		copied[name] = held{cert, key}
	}
	h.replaceAll()
	for name := range issued {
		h.refuses(name, h.renewal(copied[name], key), pkitypes.ErrUnknownIssuer)
		h.renew(issued[name])
	}
}

// TestRevokeAfterReplacement: what can still be renewed can be revoked, also when the key of its issuer has gone.
func TestRevokeAfterReplacement(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.create("web")
	requests := map[held]RevokeRequest{}
	for name, profile := range map[string]string{"web": "client", "client": "", "admin": ""} {
		ann, bob, eve := h.issue(name, profile, "ann", 0), h.issue(name, profile, "bob", 0), h.issue(name, profile, "eve", 0)
		requests[ann] = RevokeRequest{Authority: name, CommonName: "ann"}
		requests[bob] = RevokeRequest{Authority: name, Serial: bob.SerialNumber.Text(16)}
		requests[eve] = RevokeRequest{Authority: name, Certificate: eve.Certificate}
	}
	ended := h.issue("client", "", "ended", 0)
	h.replaceAll()
	h.issue("admin", "", "stays", 0)
	h.issue("web", "client", "ann", 0) // so the revocation finds one with the present key
	revoke := func(c held, r RevokeRequest) {
		t.Helper()
		what := c.Subject.CommonName + " of " + r.Authority
		if _, err := h.Revoker.Revoke(t.Context(), h.admin, r); err != nil {
			t.Errorf("%s: %v", what, err)
		}
		h.refuses(what, h.renewal(c, c.key), pkitypes.ErrRenewRevoked)
	}
	for c, r := range requests {
		revoke(c, r)
	}
	h.now = h.now.Add(yearOff)
	revoke(ended, RevokeRequest{Authority: "client", CommonName: "ended"})
}

func TestRevocationSparesRetiredIssuerOfCAWithSimilarName(t *testing.T) {
	t.Parallel()
	h, issued := newHouse(t), map[string]held{}
	for _, name := range []string{"web", "web2"} {
		h.create(name)
		issued[name] = h.issue(name, "client", "ann", 0)
		h.replace(name, pkitypes.Staged, pkitypes.Applied, pkitypes.Idle)
	}
	_, err := h.Revoker.Revoke(t.Context(), h.admin, RevokeRequest{Authority: "web", CommonName: "ann"})
	h.check(err)
	h.refuses("web", h.renewal(issued["web"], issued["web"].key), pkitypes.ErrRenewRevoked)
	h.renew(issued["web2"])
}

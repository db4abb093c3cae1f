package authority

import (
	"crypto/x509"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
)

// agreeOn sets the time that the clocks of most voters have reached.
func (h *house) agreeOn(at time.Time) {
	h.o.AgreedTime = func() (time.Time, time.Time, bool) { return at, at, true }
}

func (h *house) lookUp(name string) *CA {
	h.t.Helper()
	n, err := h.Directory.Lookup(h.t.Context(), name)
	h.check(err)
	return n
}

// createAsBefore creates a CA whose row does not say whether an admin chose its lifetime.
func (h *house) createAsBefore(name string, mode pkitypes.Mode, life time.Duration) *CA {
	h.t.Helper()
	_, err := h.Lifecycle.Create(h.t.Context(), h.admin, CreateRequest{Name: name, Mode: mode, Life: life})
	h.check(err)
	record := h.lookUp(name).record
	record.Life = 0
	h.putRow(authorityKey(name), record)
	return h.lookUp(name)
}

func TestEarlierDefaultLifetimeIsExtended(t *testing.T) {
	t.Parallel()
	for mode, life := range map[pkitypes.Mode]time.Duration{pkitypes.ModeInternal: earlierInternalLifetime, pkitypes.ModeSelfSigned: earlierSelfSignedLifetime} {
		h := newHouse(t)
		ctx, began := t.Context(), h.now
		exposed := h.createAsBefore("exposed", mode, life)
		h.removeMemberWithCertificate()
		before, other := h.createAsBefore("web", mode, life), h.createAsBefore("other", mode, life-year)
		chosen, err := h.Lifecycle.Create(ctx, h.admin, CreateRequest{Name: "chosen", Mode: mode, Life: life})
		h.check(err)

		h.now = began.Add(life/2 + 24*time.Hour)
		h.agreeOn(began)
		if h.check(h.Maintain(ctx)); !h.lookUp("web").Certificate().Equal(before.Certificate()) {
			t.Fatalf("%s: one clock has caused an extension", mode)
		}
		earlier, host := h.sign("web", "one.example.com"), h.issue("web", "server", "db", 0, "db.example.com")
		h.checkIn("web", host)
		h.agreeOn(h.now)
		h.check(h.Maintain(ctx))
		after := h.lookUp("web")
		if after.Certificate().NotAfter.Before(began.Add(14*year)) || !after.CopiesExpire().Equal(before.Certificate().NotAfter) {
			t.Fatalf("%s: the CA expires at %v, and its copies at %v", mode, after.Certificate().NotAfter, after.CopiesExpire())
		}
		for _, n := range []*CA{exposed, other, chosen} {
			if !h.lookUp(n.Name).Certificate().Equal(n.Certificate()) {
				t.Errorf("%s: %s was extended", mode, n.Name)
			}
		}
		for _, leaf := range []*x509.Certificate{earlier, h.sign("web", "two.example.com")} {
			for _, n := range []*CA{before, after} {
				h.check(certs.CheckPath(h.now, leaf, []*x509.Certificate{n.trustAnchor()}))
			}
		}
		for _, requested := range []time.Duration{0, life} {
			_, err := h.Lifecycle.Create(ctx, h.admin, CreateRequest{Name: "web", Mode: mode, Life: requested, Existing: true})
			h.check(err)
		}
		_, err = h.Extensions.ConfirmCopies(ctx, h.admin, "web")
		h.wantError("a confirmation while an agent has the previous file", err, pkitypes.ErrCopiesRemain)
		h.checkIn("web", host)
		_, err = h.Extensions.ConfirmCopies(ctx, h.admin, "web")
		h.check(err)
		h.check(h.Maintain(ctx))
		if n := h.lookUp("web"); !n.CopiesExpire().IsZero() || !n.Certificate().Equal(after.Certificate()) {
			t.Errorf("%s: after the confirmation, copies expire at %v", mode, n.CopiesExpire())
		}
	}
}

func TestCRLOmitsCertificatesThatExpiredLongAgo(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	web, began := h.create("web"), h.now
	c := h.issue("web", "server", "db", 0, "db.example.com")
	h.revoke("web", c, "keyCompromise")
	h.revokeUnnoted(web, 1) // its expiry is unknown
	for _, step := range []struct {
		clock, agreed time.Duration
		want          int
	}{
		{3 * year, 3 * year, 2}, // the first CRL after the expiry
		{4 * year, 0, 2},
		{5 * year, year, 2},
		{6 * year, 6 * year, 1},
	} {
		h.now = began.Add(step.clock)
		h.agreeOn(began.Add(step.agreed))
		h.check(h.Maintain(t.Context()))
		if _, serials := h.revoked(web); len(serials) != step.want {
			t.Errorf("%+v: the CRL lists %v", step, serials)
		}
	}
	if r, err := h.records.revocation(t.Context(), certs.KeyDigest(web.Certificate()), h.nameOf("web", c).Serial); err != nil || r == nil {
		t.Errorf("the revocation is gone: %v", err)
	}
}

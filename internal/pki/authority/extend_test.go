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
		if after.Certificate().NotAfter.Before(began.Add(14*year)) || !after.CopiesExpire(h.now).Equal(before.Certificate().NotAfter) {
			t.Fatalf("%s: the CA expires at %v, and its copies at %v", mode, after.Certificate().NotAfter, after.CopiesExpire(h.now))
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
		if n := h.lookUp("web"); !n.CopiesExpire(h.now).IsZero() || !n.Certificate().Equal(after.Certificate()) {
			t.Errorf("%s: after the confirmation, copies expire at %v", mode, n.CopiesExpire(h.now))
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

func TestDisabledCAStaysExposed(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.create("web")
	_, err := h.Lifecycle.Disable(t.Context(), h.admin, "web", false)
	h.check(err)
	h.removeMemberWithCertificate()
	if knew, err := h.Removals.Knew(t.Context()); !knew(h.lookUp("web")) || err != nil {
		t.Errorf("the removed member knew the disabled CA: %t, %v", knew(h.lookUp("web")), err)
	}
}

func TestEachUnconfirmedCopyIsReported(t *testing.T) {
	t.Parallel()
	first := time.Now()
	second := first.Add(year)
	n := &CA{record: authorityRecord{CopiesExpire: []time.Time{first, second}}}
	for at, want := range map[time.Duration]time.Time{-time.Hour: first, time.Hour: second, 2 * year: second} {
		if got := n.CopiesExpire(first.Add(at)); !got.Equal(want) {
			t.Errorf("at %v: got %v, want %v", at, got, want)
		}
	}
}

func TestOneClockFinishesNoRotation(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.create("web")
	h.sign("web", "db.example.com")
	h.replace("web", pkitypes.Staged, pkitypes.Applied)
	began := h.now
	h.now = began.Add(year)
	for _, agreed := range []time.Time{began, h.now} {
		h.agreeOn(agreed)
		h.check(h.Maintain(t.Context()))
		if got := h.lookUp("web").Phase(); (got == pkitypes.Idle) != agreed.Equal(h.now) {
			t.Errorf("when most clocks show %v, the phase is %q", agreed, got)
		}
	}
}

func TestCertificateFromFastClockIsRenewed(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.create("web")
	began := h.now
	h.now = began.Add(25 * 24 * time.Hour)
	c := h.issue("web", "server", "db", 0, "db.example.com")
	h.agreeOn(h.now)
	if h.now = began; h.Premature(c.Certificate, h.lookUp("web").Certificate()) {
		t.Error("a member whose clock is behind would replace a good certificate")
	}
	h.agreeOn(began)
	if got := h.renew(c); got.NotBefore.After(began) {
		t.Errorf("the renewal is not valid before %v", got.NotBefore)
	}
}

func TestExpiredServicesRootNamesItsRotation(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	_, err := h.Lifecycle.Create(t.Context(), h.admin, CreateRequest{Name: "web", Mode: pkitypes.ModeInternal})
	h.check(err)
	h.now = h.now.Add(16 * year)
	_, err = h.NamedRotation.Rotate(t.Context(), h.admin, pkitypes.RotationStep{Name: "web", To: pkitypes.Staged})
	h.wantError("a rotation under an expired root", err, pkitypes.ErrServicesRootInvalid)
}

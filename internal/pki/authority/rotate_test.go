package authority

import (
	"bytes"
	"crypto/x509"
	"errors"
	"slices"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
)

// client is a certificate of the client issuer for somebody who is not the cluster.
func (h *house) client(name string) *Signed {
	h.t.Helper()
	s, err := h.Signing.Sign(h.t.Context(), h.admin, SignRequest{Authority: "client", CSR: h.requestFor(name, nil)})
	h.check(err)
	return s
}

func (h *house) phase(want pkitypes.Phase) *pkitypes.Rotation {
	h.t.Helper()
	r, err := h.ClusterRotation.Rotation(h.t.Context())
	h.check(err)
	if r.Phase != want {
		h.t.Fatalf("%+v, want the phase %q", r, want)
	}
	return r
}

// follow does what a member does once a second.
func (h *house) follow() {
	h.t.Helper()
	_, err := h.ClusterIssuers.Refresh(h.t.Context())
	h.check(errors.Join(err, h.ClusterRotation.Adopted(h.t.Context()), h.Maintain(h.t.Context())))
}

// TestRotation replaces the authority of a cluster whose client holds a certificate.
func TestRotation(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	ctx := t.Context()
	var rootKey []byte
	h.o.KeepRootKey = func(pem []byte) error { rootKey = pem; return nil }
	h.o.RootKey = func() ([]byte, bool, error) { return rootKey, rootKey != nil, nil }
	first, before := h.ClusterIssuers.Trusted(), h.client("before")

	if _, err := h.ClusterRotation.Stage(ctx, policy.NewHolder("eve", policy.Certificate{}, policy.RoleClient, true), false); !errors.Is(err, errNotAdmin) {
		t.Errorf("a client may replace the authority: %v", err)
	}
	if _, err := h.ClusterRotation.Stage(ctx, h.admin, true); !errors.Is(err, pkitypes.ErrNoRootKey) {
		t.Errorf("new issuers without the root's key: %v", err)
	}
	if _, err := h.ClusterRotation.Apply(ctx, h.admin); !errors.Is(err, pkitypes.ErrNotRotating) {
		t.Errorf("nothing is staged: %v", err)
	}
	staged, err := h.ClusterRotation.Stage(ctx, h.admin, false)
	h.check(err)
	if end := before.Chain[1].NotAfter; staged.Holders != 1 || !staged.WaitsForApply || !staged.Until.Equal(end.Add(-handoverMargin)) {
		t.Errorf("it waits for %d until %v, and the issuers expire at %v", staged.Holders, staged.Until, end)
	}
	if _, err := h.ClusterRotation.Stage(ctx, h.admin, false); !errors.Is(err, pkitypes.ErrRotating) {
		t.Errorf("twice at once: %v", err)
	}
	h.follow()
	h.phase(pkitypes.Staged) // the client does not know the new root
	if roots := h.ClusterIssuers.Roots(); len(roots) != 2 || !roots[0].Equal(first.Signs.Root) {
		t.Fatalf("%d roots are given to clients", len(roots))
	}
	h.now = h.now.Add(24 * time.Hour)
	aware := h.client("aware")
	if !aware.Chain[1].Equal(first.Signs.Issuers[policy.RoleClient]) {
		t.Error("an issuer signs that is only staged")
	}

	kept := h.issue("client", "", "kept", 0)

	h.now = before.Chain[0].NotAfter.Add(time.Second)
	h.follow()
	h.phase(pkitypes.Staged) // a renewal does not show that the client has read ca.pem
	_, err = h.ClusterRotation.Apply(ctx, h.admin)
	h.check(err)
	h.follow()
	h.phase(pkitypes.Applied)
	h.follow()
	applied := h.ClusterIssuers.Trusted()
	if applied.Signs.Root.Equal(first.Signs.Root) || !applied.Other.Root.Equal(first.Signs.Root) {
		t.Error("the new root does not sign, or the former one is forgotten")
	}
	after := h.client("after")
	if after.Chain[0].CheckSignatureFrom(applied.Signs.Issuers[policy.RoleClient]) != nil {
		t.Error("the new issuer does not sign")
	}
	if key, err := certs.ParseKey(rootKey); err != nil || !certs.KeyMatches(key, applied.Signs.Root) {
		t.Errorf("the new root's key was not kept: %v", err)
	}
	if l := applied.Links; len(l) != 1 || l[0].CheckSignatureFrom(first.Signs.Issuers[policy.RoleMember]) != nil || after.Chain[0].CheckSignatureFrom(l[0]) == nil {
		t.Error("no link leads from the former issuer of members to the new one")
	}

	revoked, err := h.Revoker.Revoke(ctx, h.admin, RevokeRequest{Authority: "client", Certificate: aware.Chain[0]})
	if err != nil || len(revoked) != 1 {
		t.Errorf("a certificate of the former issuer cannot be revoked: %v", err)
	}
	old, err := h.Directory.Lookup(ctx, "client.0")
	h.check(err)
	if _, serials := h.revoked(old); len(serials) != 1 {
		t.Errorf("the former issuer's list has %v", serials)
	}
	if _, err := h.Signing.Sign(ctx, h.admin, SignRequest{Authority: "client.0", CSR: h.requestFor("x", nil)}); err == nil {
		t.Error("a former issuer signs")
	}

	_, err = h.ClusterRotation.Finish(ctx, h.admin)
	h.check(err)
	h.follow()
	if end := h.ClusterIssuers.Trusted(); end.Other != nil || len(end.Retired) != 2 {
		t.Errorf("after the end: %d retired, and %v", len(end.Retired), end.Other)
	}
	if _, err := h.Directory.Lookup(ctx, "client.0"); err == nil {
		t.Error("the former issuer is still there")
	}
	if again := h.renew(kept); again.CheckSignatureFrom(applied.Signs.Issuers[policy.RoleClient]) != nil {
		t.Error("a certificate of the former issuer is not renewed by the new one")
	}

	// The second time the root stays: nobody has to be waited for.
	_, err = h.ClusterRotation.Stage(ctx, h.admin, true)
	h.check(err)
	h.follow()
	h.follow()
	if r := h.phase(pkitypes.Applied); r.Generation != 2 || r.Holders != 2 {
		t.Errorf("%+v", r)
	}
	if now := h.ClusterIssuers.Trusted(); !now.Signs.Root.Equal(applied.Signs.Root) || len(now.Roots()) != 1 {
		t.Error("the root has changed")
	}
}

// TestCancelRotation forgets a generation that signs nothing yet.
func TestCancelRotation(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.o.KeepRootKey = func([]byte) error { return nil }
	h.client("somebody")
	before := h.ClusterIssuers.Trusted()
	_, err := h.ClusterRotation.Stage(t.Context(), h.admin, false)
	h.check(err)
	h.follow()
	_, err = h.ClusterRotation.Cancel(t.Context(), h.admin)
	h.check(err)
	h.follow()
	if now := h.ClusterIssuers.Trusted(); !now.Equal(&before) {
		t.Error("something of it is left")
	}
	_, err = h.ClusterRotation.Stage(t.Context(), h.admin, false)
	h.check(err)
}

// TestReplaceNamed replaces an authority that hosts use.
func TestReplaceNamed(t *testing.T) {
	t.Parallel()
	for _, mode := range []pkitypes.Mode{pkitypes.ModeSelfSigned, pkitypes.ModeInternal} {
		h := newHouse(t)
		ctx := t.Context()
		step := func(to pkitypes.Phase) (*pkitypes.Rotation, error) {
			return h.NamedRotation.Rotate(ctx, h.admin, pkitypes.RotationStep{Name: "web", To: to})
		}
		cancel := func() (*pkitypes.Rotation, error) {
			return h.NamedRotation.Rotate(ctx, h.admin, pkitypes.RotationStep{Name: "web", Cancel: true})
		}
		lookup := func(name string) *CA {
			t.Helper()
			n, err := h.Directory.Lookup(ctx, name)
			h.check(err)
			return n
		}
		anchors := func() []*x509.Certificate {
			t.Helper()
			list, err := h.Directory.Anchors(ctx, lookup("web"))
			h.check(err)
			return list
		}
		first, err := h.Lifecycle.Create(ctx, h.admin, CreateRequest{Name: "web", Mode: mode, KeyKind: "p384"})
		h.check(err)
		held := h.issue("web", "server", "db", 0, "db.example.com")
		for _, wrong := range []pkitypes.Phase{pkitypes.Applied, pkitypes.Idle} {
			if _, err := step(wrong); !errors.Is(err, pkitypes.ErrNotRotating) {
				t.Errorf("%q at first: %v", wrong, err)
			}
		}
		if _, err := h.NamedRotation.Rotate(ctx, h.admin, pkitypes.RotationStep{Name: "member", To: pkitypes.Staged}); err == nil {
			t.Error("the cluster's own is replaced like others")
		}

		r, err := step(pkitypes.Staged)
		h.check(err)
		if r.Holders != 1 || !r.WaitsForApply || !r.Until.Equal(first.Certificate().NotAfter.Add(-handoverMargin)) {
			t.Errorf("it waits for %d until %v", r.Holders, r.Until)
		}
		if _, err := step(pkitypes.Idle); !errors.Is(err, pkitypes.ErrNotRotating) {
			t.Errorf("to finish what does not sign yet: %v", err)
		}
		if list := anchors(); len(list) != 2 || !sameKey(list[0], first) || certs.KindOf(list[1].PublicKey) != "p384" {
			t.Errorf("hosts trust %d", len(list))
		}
		if _, err := h.Signing.Sign(ctx, h.admin, SignRequest{Authority: "web.next", Profile: "server", CSR: h.request("x.example.com")}); err == nil {
			t.Error("the next one signs already")
		}
		_, err = cancel()
		h.check(err)
		if list := anchors(); len(list) != 1 || !sameKey(list[0], first) {
			t.Error("something of a cancelled one is left")
		}
		_, err = step(pkitypes.Staged)
		h.check(err)
		_, err = step(pkitypes.Applied)
		h.check(err)
		if _, err := cancel(); !errors.Is(err, pkitypes.ErrNotRotating) {
			t.Errorf("to cancel what signs already: %v", err)
		}
		next := lookup("web")
		if second := h.sign("web", "two.example.com"); second.CheckSignatureFrom(next.Certificate()) != nil || next.Certificate().Equal(first.Certificate()) {
			t.Error("the new key does not sign")
		}
		if list := anchors(); len(list) != 2 || !sameKey(list[1], first) {
			t.Error("hosts do not trust the former one any more")
		}
		renewed := h.renew(held)
		if _, err := h.Revoker.Revoke(ctx, h.admin, RevokeRequest{Authority: "web", Certificate: held.Certificate}); err != nil {
			t.Errorf("a certificate of the former one cannot be revoked: %v", err)
		}
		h.refuses("renewed from a revoked one", h.renewal(renewed, renewed.key), pkitypes.ErrRenewRevoked)
		if _, serials := h.revoked(lookup("web.0")); len(serials) != 1 {
			t.Errorf("its list has %v", serials)
		}
		kept := h.issue("web", "server", "kept", 0, "kept.example.com")
		_, err = step(pkitypes.Idle)
		h.check(err)
		h.check(h.Maintain(ctx))
		if list := anchors(); len(list) != 1 || !sameKey(list[0], next) {
			t.Error("hosts still trust the former one")
		}
		all, err := h.Directory.All(ctx)
		h.check(err)
		if slices.ContainsFunc(all, func(n *CA) bool { return n.Name == "web.0" }) {
			t.Error("the former one is listed")
		}

		_, err = step(pkitypes.Staged) // once more; it finishes automatically when everything has expired
		h.check(err)
		h.now = kept.NotAfter.Add(time.Second)
		h.check(h.Maintain(ctx))
		_, err = step(pkitypes.Applied)
		h.check(err)
		h.check(h.Maintain(ctx))
		if now := lookup("web"); now.rotation.Generation != 2 || now.rotation.Phase != pkitypes.Idle {
			t.Errorf("%+v", now.rotation)
		}
		if again := h.renew(kept); again.CheckSignatureFrom(lookup("web").Certificate()) != nil {
			t.Error("a certificate of a former one is not renewed by the present one")
		}
	}
}

// sameKey reports whether a relying party that trusts c accepts what n has issued.
func sameKey(c *x509.Certificate, n *CA) bool {
	return bytes.Equal(c.RawSubjectPublicKeyInfo, n.Certificate().RawSubjectPublicKeyInfo)
}

// TestRotationAtTheEnd begins to replace an authority late, when what others hold ends together with it.
func TestRotationAtTheEnd(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.o.KeepRootKey = func([]byte) error { return nil }
	first := h.ClusterIssuers.Trusted()
	end := first.Signs.Issuers[policy.RoleMember].NotAfter
	h.now = end.Add(-20 * 24 * time.Hour)
	held := h.issue("client", "", "late", 0)
	r, err := h.ClusterRotation.Stage(t.Context(), h.admin, false)
	h.check(err)
	if !held.NotAfter.Equal(end) || r.Until == nil || r.Until.After(end.Add(-handoverMargin)) {
		t.Fatalf("a certificate ends on %v, its issuer on %v, and the next one signs from %v on", held.NotAfter, end, r.Until)
	}
	h.follow()
	h.phase(pkitypes.Staged)

	h.now = end.Add(time.Hour) // nobody was there to take the step in time
	h.follow()
	h.phase(pkitypes.Applied)
	h.follow()
	applied := h.ClusterIssuers.Trusted()
	if l := applied.Links; len(l) != 1 || !l[0].NotAfter.Equal(applied.Signs.Issuers[policy.RoleMember].NotAfter) {
		t.Error("a member that knows only the former issuer does not find back after its end")
	}
}

// TestStageAgain: who has adopted a cancelled authority has not adopted the one after it.
func TestStageAgain(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.o.KeepRootKey = func([]byte) error { return nil }
	h.client("somebody")
	for range 2 {
		r, err := h.ClusterRotation.Stage(t.Context(), h.admin, false)
		h.check(err)
		if len(r.Waiting) != 1 {
			t.Errorf("nobody can have adopted it yet: %+v", r)
		}
		h.follow()
		if r := h.phase(pkitypes.Staged); len(r.Waiting) != 0 {
			t.Errorf("it was adopted: %+v", r)
		}
		_, err = h.ClusterRotation.Cancel(t.Context(), h.admin)
		h.check(err)
		h.now = h.now.Add(time.Minute)
	}
}

// TestIssuedMeanwhile: a certificate that a member has issued by the former issuer in the moment of the step is waited for too.
func TestIssuedMeanwhile(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.o.KeepRootKey = func([]byte) error { return nil }
	_, err := h.ClusterRotation.Stage(t.Context(), h.admin, false)
	h.check(err)
	h.follow()
	if r := h.phase(pkitypes.Applied); r.Holders != 0 {
		t.Fatalf("%+v", r)
	}
	late := h.client("late") // this member has not looked since
	h.follow()
	h.follow()
	if r := h.phase(pkitypes.Applied); r.Holders != 1 || !r.Until.Equal(late.Chain[0].NotAfter) {
		t.Errorf("%+v", r)
	}
	h.now = late.Chain[0].NotAfter.Add(time.Second)
	h.follow()
	h.phase(pkitypes.Idle)
}

package authority

import (
	"crypto/rand"
	"slices"
	"testing"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/state"
)

func TestExposure(t *testing.T) {
	t.Parallel()
	h, ctx := newHouse(t), t.Context()
	h.o.KeepRootKey = func([]byte) error { return nil }
	want := func(what ...string) {
		t.Helper()
		e, err := h.Removals.ExposedKeys(ctx)
		if err != nil || (e == nil) != (what == nil) || e != nil && !slices.Equal(e.What, what) {
			t.Fatalf("%+v, %v; want %q", e, err, what)
		}
	}
	h.create("web")
	h.replace("web", pkitypes.Staged)
	want()
	key, err := certs.GenerateKey(rand.Reader)
	h.check(err)
	_, err = h.MemberCertificates.issueTo(ctx, h.o.System, h.o.Member+1, certs.Request{Profile: certs.ServerProfile, CommonName: "gone", Hosts: []string{"gone"}, Key: key.Public()})
	h.check(err)
	_, err = h.ClusterRotation.Stage(ctx, h.admin, false) // before the leader has noticed that there is no such member
	h.check(err)
	h.create("later")
	want("the cluster secret", "the cluster CA", "the web CA")
	for range 3 {
		h.follow()
	}
	h.check(h.SharedSecrets.PutSecretRow(ctx, 0, SecretRow{Key: "next"}))
	want("the web CA") // the member knew the key that was staged, too
	h.replace("web", pkitypes.Staged, pkitypes.Applied)
	want("the web CA")
	h.replace("web", pkitypes.Idle)
	want()
}

func TestRemovalIsNotedAfterFailure(t *testing.T) {
	t.Parallel()
	h, ctx := newHouse(t), t.Context()
	rm, cert := h.Removals, policy.Certificate{Issuer: "aa", Serial: "02"}
	h.check(rm.space.Write(ctx, heldByKey(h.o.Member+1, cert), nil))
	h.check(rm.space.Write(ctx, []byte(caspace.SecretRotationRow), []byte("not JSON")))
	if rm.revokeRemoved(ctx) == nil {
		t.Fatal("revokeRemoved did not report the failure")
	}
	if row, err := rm.row(ctx, state.RevokedKey(cert)); row == nil {
		t.Errorf("the failure delayed the revocation: %v", err)
	}
	h.check(rm.space.Write(ctx, []byte(caspace.SecretRotationRow), []byte("{}")))
	h.check(rm.revokeRemoved(ctx))
	if e, err := rm.ExposedKeys(ctx); e == nil {
		t.Errorf("no keys are reported as exposed after the second attempt: %v", err)
	}
}

package hostcert

import (
	"testing"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/testutil/publicport"
)

// TestAgentFollowsRotation: a young certificate is renewed, once, when another authority signs; also on a host that was off for all of it.
func TestAgentFollowsRotation(t *testing.T) {
	t.Parallel()
	c := publicport.Start(t)
	awake, asleep := c.Issue("web"), c.Issue("web")
	look := func(dir string, renewed bool, trusted int) {
		t.Helper()
		before := read(t, dir, CertFile)
		k, log := newRenewer(c, dir)
		k.reconcile(t.Context())
		anchors, err := certs.ParseCertificates([]byte(read(t, dir, CAFile)))
		check(t, err)
		if got := read(t, dir, CertFile) != before; got != renewed || len(anchors) != trusted {
			t.Fatalf("renewed: %v, %d are trusted\n%s", got, len(anchors), log)
		}
	}
	step := func(to pkitypes.Phase) {
		t.Helper()
		_, err := c.CA.NamedRotation.Rotate(t.Context(), publicport.Admin(), pkitypes.RotationStep{Name: "web", To: to})
		check(t, err)
	}
	step(pkitypes.Staged)
	look(awake, false, 2)
	step(pkitypes.Applied)
	look(awake, true, 2)
	look(awake, false, 2)
	step(pkitypes.Idle)
	look(awake, false, 1)
	look(asleep, true, 1)
}

// TestExtendedAnchorWaitsForRenewal: hosts renew at different times, so they do not reload together.
func TestExtendedAnchorWaitsForRenewal(t *testing.T) {
	t.Parallel()
	c := publicport.Start(t)
	s := In(c.Issue("web"))
	h, err := s.Load()
	check(t, err)
	before := read(t, s.CA)
	sameKey, otherKey := before+"\n", read(t, c.Issue("short"), CAFile)
	check(t, s.adopt(&pkitypes.Trust{CA: sameKey, Extended: true}, h))
	if read(t, s.CA) != before {
		t.Error("an extension has replaced the file before a renewal")
	}
	for _, trust := range []pkitypes.Trust{{CA: sameKey}, {CA: otherKey, Extended: true}} {
		if check(t, s.adopt(&trust, h)); read(t, s.CA) != trust.CA {
			t.Errorf("the file was not replaced (extended: %t)", trust.Extended)
		}
	}
}

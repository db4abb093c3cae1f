package authority

import (
	"crypto/rand"
	"crypto/x509"
	"errors"
	"slices"
	"testing"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/testutil/testca"
)

// TestCachedCAFollowsChanges checks that a change to a CA applies to the next request.
func TestCachedCAFollowsChanges(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	ctx := t.Context()
	h.create("web")
	sign := func() error {
		_, err := h.Signing.Sign(ctx, h.admin, SignRequest{Authority: "web", Profile: "server", CSR: h.request("db.example.com")})
		return err
	}
	h.check(sign())
	_, err := h.Lifecycle.ChangePolicy(ctx, h.admin, "web", *onlyP384(), 0)
	h.check(err)
	h.wantError("a key that the new policy forbids", sign(), certs.ErrPolicy)
	_, err = h.Lifecycle.ChangePolicy(ctx, h.admin, "web", certs.DefaultPolicy(), 0)
	h.check(err)
	h.check(sign())
	_, err = h.Lifecycle.Disable(ctx, h.admin, "web", false)
	h.check(err)
	h.wantError("a disabled CA", sign(), pkitypes.ErrDisabled)
}

// TestCachedChainFollowsRotation checks that a built-in issuer, which has no row, returns its new
// chain as soon as a rotation is applied.
func TestCachedChainFollowsRotation(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	var rootKey []byte
	h.o.KeepRootKey = func(pem []byte) error { rootKey = pem; return nil }
	h.o.RootKey = func() ([]byte, bool, error) { return rootKey, rootKey != nil, nil }
	before := h.client("before")
	_, err := h.ClusterRotation.Stage(t.Context(), h.admin, false)
	h.check(err)
	h.follow()
	_, err = h.ClusterRotation.Apply(t.Context(), h.admin)
	h.check(err)
	h.follow()
	after, issuer := h.client("after"), h.ClusterIssuers.Issuers()[policy.RoleClient]
	if len(after.Chain) != 2 || !after.Chain[1].Equal(issuer) || issuer.Equal(before.Chain[1]) {
		t.Fatal("the chain does not consist of the leaf and the new issuer")
	}
	h.check(after.Chain[0].CheckSignatureFrom(issuer))
	if got := after.Subject.String(); got != "/CN=after" {
		t.Errorf("the subject is %s", got)
	}
}

// TestCachedChainIsValidatedAgain checks that the validation of a chain is not reused for a chain
// with the same name and the same issuing certificate, but a more restrictive parent.
func TestCachedChainIsValidatedAgain(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	n, err := h.Lifecycle.Create(t.Context(), h.admin, CreateRequest{Name: "web", Mode: pkitypes.ModeInternal})
	h.check(err)
	key, err := h.signers.signer(t.Context(), n)
	h.check(err)
	csr, err := certs.ParseRequest(h.request("db.example.com"))
	h.check(err)
	form, err := n.profile("server")
	h.check(err)
	src := certs.Source{Now: h.now, Rand: rand.Reader}
	certify := func(n *CA) error {
		_, err := n.Policy.Certify(src, h.Signing.chainOf(n).authority(key), certs.Order{Form: form, Request: csr})
		return err
	}
	h.check(certify(n))
	cached := h.Signing.chainOf(n)
	again, err := h.Directory.Lookup(t.Context(), "web")
	h.check(err)
	if h.Signing.chainOf(again) != cached {
		t.Error("an unchanged chain is validated again")
	}

	root, err := h.signers.servicesRoot(t.Context(), h.admin)
	h.check(err)
	template := *root.Certificate
	template.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}
	again.Chain = slices.Clone(again.Chain)
	again.Chain[1] = testca.Sign(t, &template, root.Signer, nil).Cert
	h.wantError("a server certificate below a root for clients", certify(again), certs.ErrPolicy)
}

// TestCachedStandbysFollowWrites checks that a response never lists the standbys from before a
// write, and that a failed read is not cached.
func TestCachedStandbysFollowWrites(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	n := h.create("web")
	stored, failure, reads := []string{"standby.example.com:2378"}, errors.New("unreadable"), 0
	h.o.Standbys = func() ([]string, error) { reads++; return stored, failure }
	expect := func(wantReads int, want ...string) {
		t.Helper()
		if got := h.Describer.Origin(n).Standbys; !slices.Equal(got, want) || reads != wantReads {
			t.Errorf("got %q after %d reads, want %q after %d", got, reads, want, wantReads)
		}
	}
	expect(1)
	failure = nil
	expect(2, stored...)
	expect(2, stored...)
	stored = nil
	h.putRow([]byte("standby/other"), struct{}{})
	expect(3)
}

package authority

import (
	"cmp"
	"crypto/rand"
	"slices"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/state"
)

const year = 365 * 24 * time.Hour

// earlierHouse returns a cluster whose issuers last five years, as earlier releases created them, and
// its root key.
func earlierHouse(t *testing.T) (*house, []byte) {
	h := newHouse(t)
	first, err := NewBootstrap(h.source(), h.o.Cluster)
	h.check(err)
	for i, issuer := range first.Issuers {
		first.Issuers[i].Certificate, err = certs.NewIssuer(h.source(), certs.Authority{Certificate: first.Root, Signer: first.RootKey}, issuer.Role, issuer.Signer.Public(), 5*year)
		h.check(err)
	}
	ops, err := h.ClusterIssuers.generationRows(first, "")
	h.check(err)
	h.apply(ops)
	key, err := certs.EncodeKey(first.RootKey)
	h.check(err)
	h.o.RootKey = func() ([]byte, bool, error) { return key, true, nil }
	return h, key
}

func (h *house) apply(ops []state.Op) {
	h.t.Helper()
	for _, op := range ops {
		_, err := h.space.Txn(h.t.Context(), nil, op)
		h.check(err)
	}
	h.check(h.ClusterIssuers.Load(h.t.Context()))
}

func (h *house) removeMemberWithCertificate() {
	h.t.Helper()
	h.removeMember(func(id uint64) {
		_, err := h.MemberCertificates.issueTo(h.t.Context(), h.o.System, id, certs.Request{Profile: certs.ServerProfile, CommonName: "m2", Hosts: []string{"m2.example"}, Key: h.key().Public()})
		h.check(err)
	})
}

func (h *house) finishRotation() {
	h.t.Helper()
	for range 4 {
		h.follow()
	}
	h.phase(pkitypes.Idle)
}

func TestIssuersAreRenewedUnderTheSameRoot(t *testing.T) {
	t.Parallel()
	h, _ := earlierHouse(t)
	root, began := h.ClusterIssuers.Root(), h.now
	h.now = began.Add(3 * year)
	h.check(h.ClusterRotation.RenewIssuers(t.Context(), began.Add(2*year))) // only this member's clock is ahead
	h.phase(pkitypes.Idle)
	h.check(h.ClusterRotation.RenewIssuers(t.Context(), h.now))
	h.phase(pkitypes.Staged)
	h.finishRotation()
	for _, issuer := range h.ClusterIssuers.Issuers() {
		if !h.ClusterIssuers.Root().Equal(root) || !issuer.NotAfter.Equal(root.NotAfter) || issuer.NotBefore.After(began) {
			t.Errorf("%s is valid from %v until %v", issuer.Subject, issuer.NotBefore, issuer.NotAfter)
		}
	}
	h.check(h.ClusterRotation.RenewIssuers(t.Context(), began.Add(14*year)))
	h.phase(pkitypes.Idle)
}

func TestOnlyNewRootEndsExposure(t *testing.T) {
	t.Parallel()
	h, _ := earlierHouse(t)
	h.o.KeepRootKey = func([]byte) error { return nil }
	exposed := func() bool {
		e, err := h.Removals.ExposedKeys(t.Context())
		h.check(err)
		return e != nil && slices.ContainsFunc(e.What, func(what string) bool { return what == clusterCAKeys || what == retiredIssuer })
	}
	h.removeMemberWithCertificate()
	for _, keepRoot := range []bool{true, true, false} {
		if !exposed() {
			t.Fatal("the warning has ended under the same root")
		}
		_, err := h.ClusterRotation.Stage(t.Context(), h.admin, keepRoot)
		h.check(err)
		h.finishRotation()
	}
	if exposed() {
		t.Error("a new root has not ended the warning")
	}
}

func TestIssuersFromAGivenRootKey(t *testing.T) {
	t.Parallel()
	h, key := earlierHouse(t)
	h.o.RootKey = func() ([]byte, bool, error) { return nil, false, nil }
	h.check(h.ClusterRotation.RenewIssuers(t.Context(), h.now.Add(4*year)))
	other, err := certs.EncodeKey(h.key())
	h.check(err)
	for _, wrong := range [][]byte{nil, other, []byte("x")} {
		_, err := h.ClusterRotation.StageIssuers(t.Context(), h.admin, wrong)
		h.wantError("without the root key", err, pkitypes.ErrNoRootKey)
	}
	_, err = h.ClusterRotation.StageIssuers(t.Context(), h.admin, key)
	h.check(err)
	if h.finishRotation(); h.ClusterRotation.ShortIssuer() != nil {
		t.Error("the new issuers expire before the root")
	}
}

func TestReviveExpiredClusterCA(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		age             time.Duration
		keyLost, staged bool
		want            Revival
	}{
		"valid":           {age: 4 * year, want: KeepsCA},
		"expired issuers": {age: 7 * year, want: NewIssuers},
		"during rotation": {age: 7 * year, staged: true, want: StagedCA},
		"without the key": {age: 7 * year, keyLost: true, want: NewRoot},
		"expired root":    {age: 16 * year, want: NewRoot},
	} {
		h, rootKey := earlierHouse(t)
		root, row := h.ClusterIssuers.Root(), func(key []byte) ([]byte, error) { return h.row(t.Context(), key) }
		if test.staged {
			_, err := h.ClusterRotation.Stage(t.Context(), h.admin, true)
			h.check(err)
		}
		if h.now = h.now.Add(test.age); test.keyLost {
			rootKey = nil
		}
		got, key, err := PlanRevival(row, rootKey, h.now)
		if h.check(err); got != test.want {
			t.Fatalf("%s: got %q, want %q", name, got, test.want)
		} else if got == KeepsCA {
			continue
		}
		_, requests, err := Revive(row, h.o.Secrets, certs.Source{Now: h.now, Rand: rand.Reader}, h.o.Cluster, got, key)
		h.check(err)
		var ops []state.Op
		for _, r := range requests {
			put, _ := r.(*state.Put)
			deletion, _ := r.(*state.Delete)
			ops = append(ops, state.Op{Put: put, Delete: deletion})
		}
		h.apply(ops)
		h.finishRotation()
		trust := h.ClusterIssuers.Trusted()
		if trust.Signs.Root.Equal(root) != (got != NewRoot) || trust.Other != nil || !h.client("later").Chain[1].Equal(trust.Signs.Issuers[policy.RoleClient]) {
			t.Errorf("%s: the cluster trusts %+v", name, trust)
		}
	}
}

func TestShortenedCertificateRegainsItsLifetime(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	for _, requested := range []time.Duration{0, 200 * day} {
		h := newHouse(t)
		_, err := h.Lifecycle.Create(t.Context(), h.admin, CreateRequest{Name: "web", Mode: pkitypes.ModeSelfSigned, Life: 210 * day})
		h.check(err)
		c := h.issue("web", "server", "www.example.com", requested, "www.example.com")
		h.now = h.now.Add(208 * day)
		c = h.renew(c)
		h.replace("web", pkitypes.Staged, pkitypes.Applied)
		if got, want := h.renew(c).NotAfter.Sub(h.now), cmp.Or(requested, 90*day); (got - want).Abs() > time.Minute {
			t.Errorf("the renewal lasts %v, want %v", got, want)
		}
	}
}

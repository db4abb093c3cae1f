package authority

import (
	"errors"
	"slices"
	"testing"

	"holdfast.dev/holdfast/internal/pki/certindex"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

func TestHolderIndexReadsOnlyOneName(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	prefix := string(issuedKey(certs.KeyDigest(h.create("web").Certificate()), ""))
	expect := func(when string, want ...string) {
		t.Helper()
		var got []string
		h.check(h.byHolder.Scan(t.Context(), prefix, "", "ann", func(kv *mvcc.KV) error {
			holder, err := holderOfRow(kv)
			got = append(got, holder)
			return err
		}))
		if slices.Sort(got); !slices.Equal(got, want) {
			t.Errorf("%s: read the rows of %v, want %v", when, got, want)
		}
	}
	h.issue("web", "client", "ann", 0)
	h.issue("web", "client", "bob", 0)
	expect("new", "ann")
	h.issue("web", "client", "ann", 0)
	expect("following", "ann", "ann")

	h.issue("web", "client", "ann", 0)
	h.check(errors.Join(h.SubjectsChanged(t.Context()), h.SubjectsChanged(t.Context())))
	_, err := h.o.Core.Janitor.Compact(t.Context(), h.o.System, &state.Compact{Space: mvcc.SpaceCA, Revision: h.o.Core.Header(mvcc.SpaceCA).Revision}, true)
	h.check(err)
	expect("compacted", "ann", "ann", "ann", "bob")
	expect("rebuilt", "ann", "ann", "ann")

	h.byHolder = certindex.NewHolders(h.space, 4, holderOfRow)
	expect("full", "ann", "ann", "ann")
	h.issue("web", "client", "ann", 0)
	expect("outgrown", "ann", "ann", "ann", "ann", "bob")
	expect("too large", "ann", "ann", "ann", "ann", "bob")
}

func TestSearchByNameResumesAndWrapsAround(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	n := h.create("web")
	h.issue("web", "client", "bob", 0)
	var serials []string
	for range maxRevocationsPerTxn + 3 {
		serials = append(serials, h.issue("web", "client", "ann", 0).serial())
	}
	slices.Sort(serials)
	for _, limit := range []int{0, maxHeldRows} {
		h.byHolder = certindex.NewHolders(h.space, limit, holderOfRow)
		var got []string
		h.check(h.records.eachNamed(t.Context(), certs.KeyDigest(n.Certificate()), "ann", serials[7], func(serial string, _ *issuedRecord) (bool, error) {
			got = append(got, serial)
			return true, nil
		}))
		if want := slices.Concat(serials[7:], serials[:7]); !slices.Equal(got, want) {
			t.Errorf("limit %d: got %v, want %v", limit, got, want)
		}
	}
	_, err := h.Revoker.Revoke(t.Context(), h.admin, RevokeRequest{Authority: "web", CommonName: "ann"})
	h.check(err)
	if _, got := h.revoked(n); !slices.Equal(slices.Sorted(slices.Values(got)), serials) {
		t.Errorf("the CRL lists %v, want %v", got, serials)
	}
}

package authority

import (
	"bytes"
	"crypto/x509"
	"encoding/asn1"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// edition is a list as anybody gets it.
type edition struct {
	number, base int64
	lines        int
}

func (h *house) edition(n *CA, name string) edition {
	h.t.Helper()
	l, err := h.CRLs.Get(h.t.Context(), name)
	h.check(err)
	var der bytes.Buffer
	h.check(l.Write(h.t.Context(), &der))
	list, err := x509.ParseRevocationList(der.Bytes())
	h.check(err)
	h.check(list.CheckSignatureFrom(n.Certificate()))
	if h.now.Before(list.ThisUpdate) || !h.now.Before(list.NextUpdate) {
		h.t.Errorf("%s holds from %v to %v, and it is %v", name, list.ThisUpdate, list.NextUpdate, h.now)
	}
	e := edition{number: list.Number.Int64(), lines: len(list.RevokedCertificateEntries)}
	for _, x := range list.Extensions {
		if x.Id.String() == "2.5.29.27" && x.Critical {
			_, err := asn1.Unmarshal(x.Value, &e.base)
			h.check(err)
		}
	}
	return e
}

func (h *house) wantLists(n *CA, full, delta edition) {
	h.t.Helper()
	if f, d := h.edition(n, n.Name), h.edition(n, n.Name+pkitypes.DeltaSuffix); f != full || d != delta {
		h.t.Errorf("the lists are %+v and %+v, not %+v and %+v", f, d, full, delta)
	}
}

func (h *house) revokeNew(name string) {
	h.t.Helper()
	_, err := h.Revoker.Revoke(h.t.Context(), h.admin, RevokeRequest{Authority: name, Certificate: h.sign(name, "a.example")})
	h.check(err)
}

// revokeUnnoted writes revocations without the journal, as a restore does.
func (h *house) revokeUnnoted(n *CA, count int) {
	h.t.Helper()
	var rows []*state.Put
	for i := range count {
		row, err := putJSON(state.RevokedKey(policy.Certificate{Issuer: certs.KeyDigest(n.Certificate()), Serial: fmt.Sprintf("%x", i+1)}), revokedRecord{At: h.now})
		h.check(err)
		rows = append(rows, row)
	}
	for some := range slices.Chunk(append(rows, InvalidateCRLs(rows)...), 100) {
		_, err := h.commit(h.t.Context(), h.admin, nil, some...)
		h.check(err)
	}
}

func (h *house) withDeltas() *CA {
	h.t.Helper()
	h.create("web")
	n, err := h.CRLs.SetDelta(h.t.Context(), h.admin, "web", pkitypes.DeltaSettings{On: true, PKIURLs: []string{"http://pki.example"}})
	h.check(err)
	return n
}

func TestDeltaRefused(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.create("web")
	on := func(urls ...string) pkitypes.DeltaSettings { return pkitypes.DeltaSettings{On: true, PKIURLs: urls} }
	for _, c := range []struct {
		who  policy.Principal
		name string
		s    pkitypes.DeltaSettings
		want error
	}{
		{policy.Principal{}, "web", on("http://a"), errNotAdmin}, {h.admin, "admin", on("http://a"), pkitypes.ErrBadRequest}, {h.admin, "web", on(), pkitypes.ErrBadRequest},
		{h.admin, "web", on("ldap://a"), pkitypes.ErrBadRequest}, {h.admin, "web", on("http://ä"), pkitypes.ErrBadRequest},
		{h.admin, "web", pkitypes.DeltaSettings{On: true, KeepOn: true, PKIURLs: []string{"http://a"}}, pkitypes.ErrPolicyConflict},
	} {
		if _, err := h.CRLs.SetDelta(t.Context(), c.who, c.name, c.s); !errors.Is(err, c.want) {
			t.Errorf("%s, %+v: %v", c.name, c.s, err)
		}
	}
	h.revokeNew("web")
	if _, err := h.CRLs.GetFresh(t.Context(), "web"+pkitypes.DeltaSuffix); !errors.Is(err, errNoDelta) {
		t.Errorf("a delta list that nobody has asked for: %v", err)
	}
}

// TestDeltaBase: a delta list completes every full list that is valid, and does not grow for ever.
func TestDeltaBase(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	n := h.withDeltas()
	var fulls []edition
	lines := map[int64]int{h.edition(n, "web").number: 0}
	for day := range 30 {
		h.revokeNew("web")
		full, delta := h.edition(n, "web"), h.edition(n, "web.delta")
		fulls, lines[full.number] = append(fulls, full), full.lines
		if delta.number != full.number || lines[delta.base]+delta.lines != day+1 || delta.base > fulls[max(0, day-7)].number || delta.lines > 17 {
			t.Fatalf("day %d: %+v with %+v", day, delta, fulls)
		}
		h.now = h.now.Add(24 * time.Hour)
		h.check(h.Maintain(t.Context()))
		h.edition(n, "web.delta") // it has not ended
	}
}

// TestDeltaGap: no delta list claims to complete a full one if the journal lacks something in between.
func TestDeltaGap(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	n := h.withDeltas()
	h.wantLists(n, edition{2, 0, 0}, edition{3, 2, 0})
	h.revokeUnnoted(n, 3)
	h.revokeNew("web")
	h.wantLists(n, edition{4, 0, 4}, edition{5, 4, 0})
}

func TestDeltaAtOnce(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	n := h.withDeltas()
	var work sync.WaitGroup
	for range 12 {
		cert := h.sign("web", "a.example")
		work.Go(func() {
			if _, err := h.Revoker.Revoke(t.Context(), h.admin, RevokeRequest{Authority: "web", Certificate: cert}); err != nil {
				t.Error(err)
			}
		})
	}
	work.Wait()
	h.check(h.Maintain(t.Context()))
	if full, delta := h.edition(n, "web"), h.edition(n, "web.delta"); full.lines != 12 || delta.lines != 12 || delta.number < full.number {
		t.Errorf("%+v and %+v", full, delta)
	}
}

// TestLongList: neither a revocation nor the regular work signs a long list. The delta list has the revocation at once.
func TestLongList(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	h := newHouse(t)
	n := h.withDeltas()
	h.revokeUnnoted(n, maxSmallCRLEntries)
	h.revokeNew("web")
	h.check(h.Maintain(t.Context()))
	if e := h.edition(n, "web"); e.lines != 0 {
		t.Errorf("somebody waited for %+v", e)
	}
	h.check(h.CRLs.RenewLargeCRLs(t.Context()))
	h.revokeNew("web")
	h.wantLists(n, edition{4, 0, maxSmallCRLEntries + 1}, edition{6, 4, 1})
	h.check(h.CRLs.RenewLargeCRLs(t.Context()))
	h.wantLists(n, edition{6, 0, maxSmallCRLEntries + 2}, edition{6, 4, 1})
	if trust, err := h.Describer.Trust(t.Context(), "web"); err != nil || !slices.Equal(trust.Deltas, []string{"web"}) {
		t.Errorf("%+v, %v", trust, err)
	}
}

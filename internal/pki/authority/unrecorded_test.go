package authority

import (
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// lostClient returns a client certificate whose record a recovery has lost.
func (h *house) lostClient(name string) held {
	h.t.Helper()
	c := held{Certificate: h.client(name).Chain[0]}
	cert := h.nameOf("client", c)
	_, err := h.o.Core.Delete(h.t.Context(), h.o.System, &state.Delete{Space: mvcc.SpaceCA, Span: storage.KeySpan(issuedKey(cert.Issuer, cert.Serial))})
	h.check(err)
	return c
}

func TestHolderRemoved(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	lost, other, undated := h.lostClient("ann"), h.lostClient("bob"), h.lostClient("eve")
	recorded := held{Certificate: h.client("ann").Chain[0]}
	h.check(h.NoteRemovedName(t.Context(), "ann"))
	h.putRow([]byte(removedNamePrefix+"eve"), struct{}{})
	h.now = h.now.Add(2 * time.Hour)
	for _, test := range []struct {
		name string
		cert held
		want bool
	}{
		{"unrecorded", lost, true},
		{"another name", other, false},
		{"recorded, and therefore subject to revocation", recorded, false},
		{"removed by an earlier release", undated, false},
		{"issued after the removal", h.lostClient("ann"), false},
	} {
		if got, err := HolderRemoved(h.o.Core, h.nameOf("client", test.cert), test.cert.Certificate); err != nil || got != test.want {
			t.Errorf("%s: got %v and error %v, want %v", test.name, got, err, test.want)
		}
	}
}

func TestRemovalBetweenHandshakeAndRecordRevokes(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	removed, other := h.lostClient("ann"), h.lostClient("bob")
	for _, c := range []held{removed, other} {
		h.Unrecorded.Note(h.nameOf("client", c), c.Certificate)
	}
	h.check(h.NoteRemovedName(t.Context(), "ann"))
	h.check(h.Unrecorded.Record(t.Context()))
	h.wantRevoked("client", removed)
}

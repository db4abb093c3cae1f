package authority

import (
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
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
	h.check(h.NoteRemovedName(t.Context(), "ann", "client"))
	h.check(h.NoteRemovedName(t.Context(), "ann", "kms"))
	h.check(h.NoteRemovedName(t.Context(), "bob", "admin"))
	h.putRow([]byte(removedNamePrefix+"eve"), struct{}{})
	h.now = h.now.Add(2 * time.Hour)
	for _, test := range []struct {
		name string
		cert held
		want bool
	}{
		{"unrecorded", lost, true},
		{"removed in another role", other, false},
		{"recorded, and therefore subject to revocation", recorded, false},
		{"removed by an earlier release", undated, false},
		{"issued after the removal", h.lostClient("ann"), false},
	} {
		if got, err := HolderRemoved(h.o.Core.AuthorityRow, "client", h.nameOf("client", test.cert), test.cert.Certificate); err != nil || got != test.want {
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
	h.check(h.NoteRemovedName(t.Context(), "ann", "client"))
	h.check(h.Unrecorded.Record(t.Context()))
	h.wantRevoked("client", removed)
}

func TestESTRefusesRemovedHolder(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.create("web")
	h.check(h.EST.ChangeEST(t.Context(), h.admin, "web", pkitypes.ESTSettings{On: true}))
	h.grantTo(GrantRequest{Authority: "web", To: "ann", Client: true, Limits: certs.Limits{Hosts: []string{"*.example"}, Profiles: []string{"server"}}})
	lost := h.lostClient("ann")
	_, err := h.EST.EnrolHolder(t.Context(), "web", lost.Certificate, h.request("a.example"))
	h.check(err)
	h.check(h.NoteRemovedName(t.Context(), "ann", "client"))
	_, err = h.EST.EnrolHolder(t.Context(), "web", lost.Certificate, h.request("b.example"))
	h.wantError("after the removal", err, pkitypes.ErrNoGrant)
}

package authority

import (
	"crypto/x509"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// lostClient returns a client certificate whose record a recovery has lost.
func (h *house) lostClient(name string) held {
	h.t.Helper()
	c := held{Certificate: h.client(name).Chain[0]}
	cert := h.nameOf("client", c)
	h.lose(issuedKey(cert.Issuer, cert.Serial))
	return c
}

// lose deletes rows, as a recovery does.
func (h *house) lose(keys ...[]byte) {
	h.t.Helper()
	for _, key := range keys {
		_, err := h.o.Core.Delete(h.t.Context(), h.o.System, &state.Delete{Space: mvcc.SpaceCA, Span: storage.KeySpan(key)})
		h.check(err)
	}
}

// cutOff reports whether a handshake would refuse a client certificate because of a cutoff.
func (h *house) cutOff(c held) bool {
	h.t.Helper()
	cut, err := CutOff(h.o.Core.AuthorityRow, policy.RoleClient, h.nameOf("client", c), c.Certificate)
	h.check(err)
	return cut
}

// present makes the cluster add records for unrecorded certificates of a role.
func (h *house) present(role string, list ...held) {
	h.t.Helper()
	for _, c := range list {
		h.Unrecorded.Note(h.nameOf(role, c), c.Certificate)
	}
	h.check(h.Unrecorded.Record(h.t.Context()))
}

func (h *house) revokeUnrecorded(role, name string) {
	h.t.Helper()
	_, err := h.Revoker.Revoke(h.t.Context(), h.admin, RevokeRequest{Authority: role, CommonName: name, Unrecorded: true})
	h.check(err)
}

func TestRevocationCoversUnrecordedCertificates(t *testing.T) {
	t.Parallel()
	type certificates struct{ recorded, presented, sibling held }
	serial := func(c held) string { return c.SerialNumber.Text(16) }
	for _, test := range []struct {
		name    string
		request func(certificates) RevokeRequest
		revoked func(certificates) []held
		cutOff  bool
	}{
		{
			"name", func(certificates) RevokeRequest { return RevokeRequest{CommonName: "ann"} },
			func(c certificates) []held { return []held{c.recorded, c.presented, c.sibling} }, true,
		},
		{
			"unrecorded certificates of a name", func(certificates) RevokeRequest { return RevokeRequest{CommonName: "ann", Unrecorded: true} },
			func(c certificates) []held { return []held{c.presented, c.sibling} }, true,
		},
		{
			"recorded certificate", func(c certificates) RevokeRequest { return RevokeRequest{Serial: serial(c.recorded)} },
			func(c certificates) []held { return []held{c.recorded, c.presented, c.sibling} }, true,
		},
		{
			"superseded certificate", func(c certificates) RevokeRequest {
				return RevokeRequest{Serial: serial(c.recorded), Reason: "superseded"}
			},
			func(c certificates) []held { return []held{c.recorded} }, false,
		},
		{
			"unrecorded certificate", func(c certificates) RevokeRequest { return RevokeRequest{Serial: serial(c.presented)} },
			func(c certificates) []held { return []held{c.presented} }, false,
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			h := newHouse(t)
			c := certificates{held{Certificate: h.client("ann").Chain[0]}, h.lostClient("ann"), h.lostClient("ann")}
			lost, other := h.lostClient("ann"), h.lostClient("bob")
			h.present("client", c.presented, c.sibling, other)
			h.revokeUnrecorded("admin", "bob")
			r := test.request(c)
			r.Authority = "client"
			done, err := h.Revoker.Revoke(t.Context(), h.admin, r)
			h.check(err)
			h.wantRevoked("client", test.revoked(c)...)
			if len(done) != len(test.revoked(c)) || done[0].Unlinked != (r.Serial == serial(c.presented)) {
				t.Errorf("the revocation reports %+v", done)
			}
			if got := h.cutOff(lost); got != test.cutOff {
				t.Errorf("the certificate that was never presented is cut off: got %v, want %v", got, test.cutOff)
			}
			h.now = h.now.Add(2 * time.Hour)
			if h.cutOff(c.recorded) || h.cutOff(other) || h.cutOff(h.lostClient("ann")) {
				t.Error("the cutoff covers a recorded certificate, another name or role, or a later certificate")
			}
		})
	}
}

func TestRepeatedRevocationMovesCutoff(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	recorded := held{Certificate: h.client("ann").Chain[0]}
	h.revoke("client", recorded, "")
	h.now = h.now.Add(2 * time.Hour)
	lost := h.lostClient("ann")
	if h.revoke("client", recorded, ""); !h.cutOff(lost) {
		t.Error("the repeated revocation does not cover a certificate that followed the first")
	}
}

func TestCompromiseBlocksOtherKeysOnlyByName(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	recorded, presented := held{Certificate: h.client("ann").Chain[0]}, h.lostClient("ann")
	h.present("client", presented)
	if done := h.revoke("client", recorded, "keyCompromise"); len(done) != 2 || done[0].Presumed || !done[1].Presumed {
		t.Errorf("the revocation reports %+v", done)
	}
	h.wantRevoked("client", recorded, presented)
	h.wantError("the requested certificate", h.records.refuseCompromised(t.Context(), recorded.Certificate), pkitypes.ErrKeyCompromised)
	h.check(h.records.refuseCompromised(t.Context(), presented.Certificate))
	for _, want := range []int{1, 0} {
		done, err := h.Revoker.Revoke(t.Context(), h.admin, RevokeRequest{Authority: "client", CommonName: "ann", Reason: "keyCompromise"})
		if err != nil || len(done) != want {
			t.Errorf("got %+v and error %v, want %d certificates", done, err, want)
		}
	}
	h.wantError("a revoked certificate with the name", h.records.refuseCompromised(t.Context(), presented.Certificate), pkitypes.ErrKeyCompromised)
}

func TestCompromiseByNameBlocksKeysOfExpiredCertificates(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name    string
		revoked bool
		after   func(notAfter time.Time) time.Time
	}{
		{"renewable", false, func(end time.Time) time.Time { return end.Add(time.Minute) }},
		{"revoked", true, func(end time.Time) time.Time { return end.Add(time.Minute) }},
		{"too old to renew", false, func(end time.Time) time.Time { return end.AddDate(2, 0, 0) }},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			h := newHouse(t)
			var all []*x509.Certificate
			for range maxRevocationsPerTxn + 2 {
				all = append(all, h.client("ann").Chain[0])
			}
			other := h.client("bob").Chain[0]
			h.now = test.after(other.NotAfter)
			r := RevokeRequest{Authority: "client", CommonName: "ann"}
			if test.revoked {
				_, err := h.Revoker.Revoke(t.Context(), h.admin, r)
				h.check(err)
			}
			r.Reason = "keyCompromise"
			_, err := h.Revoker.Revoke(t.Context(), h.admin, r)
			h.check(err)
			for _, c := range all {
				h.wantError("a key of the name", h.records.refuseCompromised(t.Context(), c), pkitypes.ErrKeyCompromised)
			}
			h.check(h.records.refuseCompromised(t.Context(), other))
		})
	}
}

func TestRevocationByNameAfterManyExpiredCertificates(t *testing.T) {
	t.Parallel()
	for _, reason := range []string{"", "superseded", "keyCompromise"} {
		t.Run(reason, func(t *testing.T) {
			t.Parallel()
			h := newHouse(t)
			for range 2 * maxRevocationsPerTxn {
				h.client("ann")
			}
			h.now = h.client("ann").Chain[0].NotAfter.Add(time.Minute)
			var valid []held
			for range 20 {
				valid = append(valid, held{Certificate: h.client("ann").Chain[0]})
			}
			_, err := h.Revoker.Revoke(t.Context(), h.admin, RevokeRequest{Authority: "client", CommonName: "ann", Reason: reason})
			h.check(err)
			for _, c := range valid {
				name := h.nameOf("client", c)
				if r, err := h.records.revocation(t.Context(), name.Issuer, name.Serial); r == nil || err != nil {
					t.Errorf("certificate %s is not revoked: error %v", name.Serial, err)
				}
			}
		})
	}
}

func TestConcurrentRevocationCannotMoveCutoffBack(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	var p revocationPlan
	h.check(h.Revoker.planCutoff(t.Context(), policy.RoleClient, "ann", "", false, &p))
	h.now = h.now.Add(2 * time.Hour)
	h.revokeUnrecorded("client", "ann")
	if done, err := h.commit(t.Context(), h.admin, p.conditions, p.cutoffs...); done || err != nil {
		t.Errorf("a plan with an earlier cutoff: committed %v, error %v", done, err)
	}
}

func TestRevocationCoversManyPresentedCertificates(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	all := []held{{Certificate: h.client("ann").Chain[0]}}
	for range maxRevocationsPerTxn + 2 {
		all = append(all, h.lostClient("ann"))
	}
	h.present("client", all...)
	if done := h.revoke("client", all[0], ""); len(done) != len(all) {
		t.Errorf("the revocation reports %d certificates, want %d", len(done), len(all))
	}
	h.wantRevoked("client", all...)
}

func TestRevocationBetweenHandshakeAndRecord(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	revoked, other := h.lostClient("ann"), h.lostClient("bob")
	h.revokeUnrecorded("client", "ann")
	h.present("client", revoked, other)
	h.wantRevoked("client", revoked)
}

func TestRecordDuringRevocationCausesConflict(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	lost := h.lostClient("ann")
	var p revocationPlan
	h.check(h.Revoker.planCutoff(t.Context(), policy.RoleClient, "ann", "", false, &p))
	h.present("client", lost)
	if done, err := h.commit(t.Context(), h.admin, p.conditions, p.cutoffs...); done || err != nil {
		t.Errorf("a plan that lacks the presented certificate: committed %v, error %v", done, err)
	}
}

func TestESTRefusesCutOffHolder(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.create("web")
	h.check(h.EST.ChangeEST(t.Context(), h.admin, "web", pkitypes.ESTSettings{On: true}))
	h.grantTo(GrantRequest{Authority: "web", To: "ann", Client: true, Limits: certs.Limits{Hosts: []string{"*.example"}, Profiles: []string{"server"}}})
	lost := h.lostClient("ann")
	_, err := h.EST.EnrolHolder(t.Context(), "web", lost.Certificate, h.request("a.example"))
	h.check(err)
	h.revokeUnrecorded("client", "ann")
	_, err = h.EST.EnrolHolder(t.Context(), "web", lost.Certificate, h.request("b.example"))
	h.wantError("after the revocation", err, pkitypes.ErrNoGrant)
}

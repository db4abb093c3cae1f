package authority

import (
	"crypto/rand"
	"crypto/x509"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
)

// releasedHostAdmin is like hostAdmin for an earlier release, which did not name the host.
func (h *house) releasedHostAdmin(member uint64) held {
	h.t.Helper()
	key := h.key()
	chain, err := h.MemberCertificates.issueTo(h.t.Context(), h.o.System, member, certs.Request{Profile: certs.AdminProfile, CommonName: hostAdminName, Key: key.Public()})
	h.check(err)
	return held{chain[0], key}
}

// peer issues the certificate with which a member joins.
func (h *house) peer(member uint64) {
	h.t.Helper()
	_, err := h.MemberCertificates.issueTo(h.t.Context(), h.o.System, member, certs.Request{Profile: certs.PeerProfile, CommonName: "m", Cluster: h.o.Cluster, Member: member, Key: h.key().Public()})
	h.check(err)
}

// elsewhere returns a renewal of an admin certificate as a restored copy of the cluster issues it.
func (h *house) elsewhere(c held) held {
	h.t.Helper()
	chain := renewalChainKey(nameText(h.nameOf("admin", c)))
	renewal := h.renew(c)
	name := h.nameOf("admin", renewal)
	h.lose(issuedKey(name.Issuer, name.Serial), chain)
	return renewal
}

// successorAdmin returns the certificate on the host of a member of another cluster with this CA.
func (h *house) successorAdmin() held {
	h.t.Helper()
	c := h.hostAdmin(h.o.Member + 100)
	name := h.nameOf("admin", c)
	h.lose(issuedKey(name.Issuer, name.Serial))
	return c
}

func (h *house) wantAdminsCutOff(want bool, list map[string]held) {
	h.t.Helper()
	for what, c := range list {
		if got, err := CutOff(h.o.Core.AuthorityRow, policy.RoleAdmin, h.nameOf("admin", c), c.Certificate); err != nil || got != want {
			h.t.Errorf("%s is cut off: got %v and error %v, want %v", what, got, err, want)
		}
	}
}

func TestRemovalEndsUnrecordedCertificatesOfHost(t *testing.T) {
	t.Parallel()
	for name, issue := range map[string]func(*house, uint64) held{"current": (*house).hostAdmin, "released": (*house).releasedHostAdmin} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := newHouse(t)
			own := h.hostAdmin(h.o.Member)
			kept := map[string]held{"another host's renewal": h.elsewhere(own), "a successor's host": h.successorAdmin(), "a recorded certificate": h.releasedHostAdmin(h.o.Member)}
			h.present("admin", kept["a successor's host"])
			var recorded, presented, unseen held
			h.removeMember(func(id uint64) {
				h.peer(id)
				recorded = issue(h, id)
				presented, unseen = h.elsewhere(recorded), h.elsewhere(recorded)
				h.present("admin", presented)
			})
			h.wantRevoked("admin", recorded, presented)
			h.wantAdminsCutOff(true, map[string]held{"the renewal": unseen})
			h.wantAdminsCutOff(false, kept)
		})
	}
}

func TestRemovalEndsRenewalsWithoutValidPredecessor(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	var member uint64
	var renewal held
	h.removeMember(func(id uint64) {
		h.peer(id)
		recorded := h.releasedHostAdmin(id)
		h.now = recorded.NotAfter.Add(-time.Hour)
		member, renewal = id, h.elsewhere(recorded)
		h.now = recorded.NotAfter.Add(time.Hour)
	})
	h.now = h.now.Add(24 * time.Hour)
	later := h.hostAdmin(member)
	name := h.nameOf("admin", later)
	h.lose(issuedKey(name.Issuer, name.Serial))
	h.wantAdminsCutOff(true, map[string]held{"the renewal of an expired certificate": renewal, "a certificate issued after the removal": later})
}

func TestRestoreKeepsUnrecordedCertificatesOfPreviousHosts(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.hostAdmin(h.o.Member)
	previous := h.o.Member + 1 // is neither a member nor removed
	h.peer(previous)
	kept := map[string]held{"current": h.elsewhere(h.hostAdmin(previous)), "released": h.elsewhere(h.releasedHostAdmin(previous))}
	h.follow()
	h.wantAdminsCutOff(false, kept)
}

func TestHostCutoffOfCurrentMemberAllowsLaterCertificates(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	file, encrypted := h.hostAdmin(h.o.Member), h.hostAdmin(h.o.Member)
	renewal, successor := h.elsewhere(file), h.successorAdmin()
	_, err := h.Revoker.Revoke(t.Context(), h.admin, RevokeRequest{Authority: "admin", Certificate: file.Certificate, Host: memberName(h.o.Member)})
	h.check(err)
	h.wantAdminsCutOff(true, map[string]held{"the renewal": renewal})
	h.now = h.now.Add(2 * time.Hour)
	h.wantAdminsCutOff(false, map[string]held{"the other certificate": encrypted, "a later renewal": h.elsewhere(encrypted), "a successor's host": successor})
}

func TestStandbyRenewalKeepsHost(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	c := h.hostAdmin(h.o.Member)
	csr, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{RawSubject: c.RawSubject}, c.key)
	h.check(err)
	s, err := h.Signing.Sign(t.Context(), h.as("admin", policy.RoleAdmin, c), SignRequest{Authority: "admin", CSR: csr})
	if h.check(err); s.Chain[0].Subject.SerialNumber != memberName(h.o.Member) {
		t.Errorf("the renewal has the subject %v", s.Chain[0].Subject)
	}
}

package authority

import (
	"context"
	"slices"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
)

// previousAdmin returns the certificate on the host of the nth member from before a restore.
func (h *house) previousAdmin(n uint64) held {
	h.t.Helper()
	h.peer(h.o.Member + n)
	return h.hostAdmin(h.o.Member + n)
}

func (h *house) wantPreviousAdmins(certs ...held) {
	h.t.Helper()
	h.follow()
	list, err := h.Removals.PreviousAdmins(h.t.Context())
	h.check(err)
	var got, want []string
	for _, a := range list {
		got = append(got, a.Serial)
	}
	for _, c := range certs {
		want = append(want, c.SerialNumber.Text(16))
	}
	if !slices.Equal(got, want) {
		h.t.Errorf("the previous hosts have the certificates %v, want %v", got, want)
	}
}

func (h *house) stageRoot(who policy.Principal) {
	h.t.Helper()
	h.o.KeepRootKey = func([]byte) error { return nil }
	_, err := h.ClusterRotation.Stage(h.t.Context(), who, false)
	h.check(err)
	h.follow()
}

func TestNewRootEndsPreviousHosts(t *testing.T) {
	t.Parallel()
	for name, issue := range map[string]func(*house, uint64) held{"current": (*house).hostAdmin, "released": (*house).releasedHostAdmin} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := newHouse(t)
			own, ann, first := h.hostAdmin(h.o.Member), h.issue("admin", "", "ann", 0), issue(h, h.o.Member+1)
			unrecorded, successor := h.elsewhere(first), h.successorAdmin()
			h.wantPreviousAdmins(first)
			h.now = h.now.Add(time.Hour)
			second := h.renew(first)
			h.wantPreviousAdmins(second)
			h.wantRevoked("admin")

			h.stageRoot(h.admin)
			h.wantPreviousAdmins()
			h.wantRevoked("admin", first, second)
			h.refuses("on the previous host", h.renewal(second, second.key), pkitypes.ErrRenewRevoked)
			h.wantAdminsCutOff(true, map[string]held{"the unrecorded renewal": unrecorded})
			h.wantAdminsCutOff(false, map[string]held{"a successor's host": successor})
			h.renew(own)
			h.renew(ann)
		})
	}
}

func TestNewRootKeepsPreviousHostsThatAreNeeded(t *testing.T) {
	t.Parallel()
	t.Run("caller", func(t *testing.T) {
		t.Parallel()
		h := newHouse(t)
		h.hostAdmin(h.o.Member)
		used, lost := h.previousAdmin(1), h.previousAdmin(2)
		h.now = h.now.Add(time.Hour)
		renewed := h.renew(used)
		h.stageRoot(h.as("admin", policy.RoleAdmin, used))
		h.wantRevoked("admin", lost)
		h.wantPreviousAdmins(renewed)
	})
	t.Run("last admin", func(t *testing.T) {
		t.Parallel()
		h := newHouse(t)
		last := h.previousAdmin(1)
		h.stageRoot(h.admin)
		h.wantPreviousAdmins(last)
	})
	t.Run("failback", func(t *testing.T) {
		t.Parallel()
		h := newHouse(t)
		h.o.MayFailBack = func(context.Context) bool { return true }
		h.hostAdmin(h.o.Member)
		c := h.previousAdmin(1)
		h.stageRoot(h.admin)
		h.wantPreviousAdmins(c)
	})
	t.Run("standby", func(t *testing.T) {
		t.Parallel()
		h := newHouse(t)
		h.hostAdmin(h.o.Member)
		c, row := h.previousAdmin(1), []byte(caspace.StandbyRows+"b")
		h.putRow(row, backuptypes.Standby{Name: "b", Certificate: nameText(h.nameOf("admin", c))})
		h.stageRoot(h.admin)
		h.wantRevoked("admin")
		h.wantPreviousAdmins()
		h.lose(row)
		h.wantPreviousAdmins(c)
	})
}

func TestPreviousHostIsReportedAfterItsRecordExpires(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	recorded := h.previousAdmin(1)
	h.now = recorded.NotAfter.Add(-time.Hour)
	renewal := h.elsewhere(recorded)
	h.now = recorded.NotAfter.Add(time.Hour)
	h.hostAdmin(h.o.Member)
	h.wantPreviousAdmins(recorded)
	for range 2 {
		h.revoke("admin", recorded, "")
		h.wantPreviousAdmins()
	}
	h.now = h.now.Add(24 * time.Hour)
	later := h.hostAdmin(h.o.Member + 1) // as the previous cluster issues it, if it still runs
	name := h.nameOf("admin", later)
	h.lose(issuedKey(name.Issuer, name.Serial))
	h.wantAdminsCutOff(true, map[string]held{"the renewal": renewal, "a later certificate": later})
}

func TestHostThatWasRemovedBeforeRestoreIsNotReported(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.now = h.previousAdmin(1).NotAfter.Add(time.Hour)
	h.putRow(hostCutoffKey(memberName(h.o.Member+1)), neverAgain)
	h.wantPreviousAdmins()
}

func TestOwnMembersAreNoPreviousHosts(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.removeMember(func(id uint64) { h.hostAdmin(id) }) // it is spared, and reported as such
	h.wantPreviousAdmins()
}

func TestRemovalEndsCopiedCertificate(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	var copied, replacement held
	h.removeMember(func(id uint64) {
		original := h.o.Member
		copied, h.o.Member = h.hostAdmin(original), id
		var err error
		replacement, err = h.reissue(copied)
		h.o.Member = original
		h.check(err)
	})
	h.wantRevoked("admin") // no other admin certificate is valid
	if !h.Removals.OfRemovedHost(t.Context(), h.nameOf("admin", copied)) {
		t.Fatal("the member would keep the certificate that the removed host has copied")
	}
	next, err := h.reissue(copied)
	h.check(err)
	h.follow()
	h.wantRevoked("admin", copied, replacement)
	h.renew(next)
}

func TestPreviousHostIsReportedAfterAMemberHasCopiedItsKey(t *testing.T) {
	t.Parallel()
	for range 8 { // the order of the serial numbers is random
		h := newHouse(t)
		h.issue("admin", "", "ann", 0)
		previous := h.previousAdmin(1)
		h.now = h.now.Add(time.Hour)
		_, err := h.reissue(previous)
		h.check(err)
		h.wantPreviousAdmins(previous)
		h.stageRoot(h.admin)
		h.refuses("on the previous host", h.renewal(previous, previous.key), pkitypes.ErrRenewRevoked)
	}
}

func TestPreviousStandbyIsReportedUntilItFollowsOrIsRevoked(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.hostAdmin(h.o.Member)
	c, row := h.issue("admin", "", "standby", 0), []byte(caspace.StandbyRows+"b")
	standby := backuptypes.Standby{Name: "b", Certificate: nameText(h.nameOf("admin", c))}
	put := RememberStandby(standby)
	h.check(h.Removals.space.Write(t.Context(), put.Key, put.Value))
	h.stageRoot(h.admin)
	h.wantPreviousAdmins(c)
	h.putRow(row, standby)
	h.wantPreviousAdmins()
	h.lose(row)
	h.revoke("admin", c, "")
	h.wantPreviousAdmins()
}

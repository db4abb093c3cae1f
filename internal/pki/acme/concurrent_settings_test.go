package acme

import (
	"errors"
	"testing"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/pki/authority"
)

func TestOutdatedEditKeepsRestriction(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	read, err := h.members[0].Settings(t.Context(), h.admin, "web")
	check(t, err)
	ctx := authority.WithPrevious(t.Context(), authority.SettingsDigest(read))
	for _, m := range h.members { // an identical change does not conflict
		check(t, m.Change(ctx, h.admin, "web", pkitypes.ACMESettings{On: true, External: true}))
	}
	read.Resolver = "127.0.0.1:5353"
	if err := h.members[1].Change(ctx, h.admin, "web", *read); !errors.Is(err, pkitypes.ErrPolicyConflict) {
		t.Errorf("ACME: %v, want a conflict", err)
	}
	if now, err := h.members[0].Settings(t.Context(), h.admin, "web"); err != nil || !now.External {
		t.Errorf("%+v, %v; want external account binding", now, err)
	}

	est := h.members[0].o.Authority.EST
	ctx = authority.WithPrevious(t.Context(), authority.SettingsDigest(pkitypes.ESTSettings{}))
	check(t, est.ChangeEST(ctx, h.admin, "web", pkitypes.ESTSettings{On: true}))
	if err := est.ChangeEST(ctx, h.admin, "web", pkitypes.ESTSettings{Profile: "client"}); !errors.Is(err, pkitypes.ErrPolicyConflict) {
		t.Errorf("EST: %v, want a conflict", err)
	}
}

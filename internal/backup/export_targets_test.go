package backup

import (
	"errors"
	"io"
	"testing"

	"filippo.io/age"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/state"
)

// An earlier release records only the author of the latest change.
func TestChangeDoesNotClaimEarlierExportTargets(t *testing.T) {
	t.Parallel()
	s := Schedule{To: "/a", Recipients: []string{"old", "new"}}
	s.attribute(&backuptypes.ScheduleView{To: "/a", By: "bob", Recipients: []string{"old"}}, pkitypes.Addition{By: "ann"})
	if a := s.Added; a.Destination.By != "" || a.Recipients["old"].By != "" || a.Recipients["new"].By != "ann" {
		t.Errorf("got %+v", a)
	}
}

func TestStandbyStreamEndsWithItsUser(t *testing.T) {
	t.Parallel()
	l, ctx := newLeader(t), t.Context()
	key, err := age.GenerateHybridIdentity()
	users, system := l.o.Core.Users, l.o.System
	for _, name := range []string{"root", "dr"} {
		err = errors.Join(err, users.UserAdd(ctx, system, name, "", true), users.AuthChange(ctx, system, &state.AuthChange{Op: state.UserGrantRole, User: name, Role: "root"}))
	}
	err = errors.Join(err, users.AuthChange(ctx, system, &state.AuthChange{Op: state.AuthEnable}))
	who, other := l.o.Core.Logins.Identify(policy.NewHolder("dr", policy.Certificate{Issuer: "aa", Serial: "01"}, policy.RoleNone, true), "")
	if err = errors.Join(err, other); err != nil {
		t.Fatal(err)
	}
	l.o.Secrets = nil // as under `holdfast etcd`
	f := &follower{s: l.Service, hold: &standbyHold{s: l.Service}, r: FollowRequest{Recipient: key.Recipient().String()}, by: who, flush: func() error { return nil }, out: wire.NewPartWriter(io.Discard)}
	if err := errors.Join(f.sendFull(ctx), f.send(ctx, nil), users.AuthChange(ctx, system, &state.AuthChange{Op: state.UserDelete, User: "dr"})); err != nil {
		t.Fatal(err)
	}
	if f.send(ctx, nil) == nil {
		t.Error("the standby of a deleted user still receives the log")
	}
}

package backup

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"errors"
	"slices"
	"testing"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/backupplan"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/testutil/fuzztest/onemember"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// seeder returns a function that seeds a cluster from the files of one `holdfast init`, and the ID
// of their code.
func seeder(t *testing.T) (seed func(*leader) *backuptypes.Status, code string) {
	_, kek, err1 := seal.NewRecoveryCode()
	secret, err2 := certs.NewJoinSecret(rand.Reader)
	text, err3 := backupfile.NewPublicKey(t.Context(), kek, secret)
	key, err4 := backupfile.ParsePublicKey(text)
	testkit.Check(t, errors.Join(err1, err2, err3, err4))
	to := t.TempDir()
	return func(l *leader) *backuptypes.Status {
		t.Helper()
		testkit.Check(t, l.Seed(t.Context(), key, secret, to, "", ""))
		status, err := l.Status(t.Context(), l.o.System)
		testkit.Check(t, err)
		return status
	}, key.Code
}

func emptyLeader(t *testing.T) *leader {
	return startLeader(t, nil, &memStore{files: map[string][]byte{}}, onemember.Now())
}

func TestSeedNeverUndoesAnAdminsChange(t *testing.T) {
	t.Parallel()
	seed, code := seeder(t)
	l := emptyLeader(t)
	other := backupfile.Name{Kind: backupfile.KindState, Cluster: l.o.Cluster + 1, Index: 1, Time: l.clock(), History: 7 << 32}
	l.store.add(map[string][]byte{other.String(): nil})
	if s := seed(l); s.Recovery.Code != code || s.Recovery.RootKey != backuptypes.RootKeyKept || s.Schedule == nil {
		t.Fatalf("got %+v, want the code, the root key and a schedule", s)
	}
	_, err := l.Rotate(t.Context(), l.o.System)
	testkit.Check(t, err)
	l.until("a backup", l.covered)
	if c := l.relative(); !slices.Equal(c.Deployments, []string{code}) || c.Files.Newest().ID>>32 != 8 {
		t.Errorf("history %s names %q, want history 8 of %s", c.Files.Newest().ID, c.Deployments, code)
	}
	testkit.Check(t, l.removeSchedule(t.Context(), l.o.System))
	applied := l.log.Status().Applied
	if s := seed(l); s.Recovery.Code == code || s.Schedule != nil || l.log.Status().Applied != applied {
		t.Errorf("the second call changed the cluster: %+v", s)
	}
}

func TestAdoptionKeepsCodeAndSchedule(t *testing.T) {
	t.Parallel()
	seed, code := seeder(t)
	l := newLeader(t)
	l.schedule(nil)
	l.until("a backup", l.covered)
	if s := seed(l); s.Recovery.Code == code || s.Schedule.To != "place" {
		t.Errorf("got %+v, want the previous code and schedule", s)
	}
	l.until("an incremental backup", l.covered)
	if got := l.relative().Deployments; !slices.Contains(got, code) {
		t.Errorf("the backups name %q, want %s", got, code)
	}
	for _, want := range []bool{true, false} {
		if kept, err := l.KeptCode(t.Context()); err != nil || kept != want {
			t.Errorf("KeptCode = %v, %v; want %v", kept, err, want)
		}
		_, err := l.Rotate(t.Context(), l.o.System)
		testkit.Check(t, err)
	}
}

func TestStandbyFollowsSeededSigner(t *testing.T) {
	t.Parallel()
	seed, _ := seeder(t)
	l := emptyLeader(t)
	known, err1 := l.signer(t.Context(), false)
	identity, err2 := backupfile.NewIdentity()
	keys, recipient, err3 := backupfile.IdentityKeys(identity)
	seed(l)
	var file bytes.Buffer
	_, err4 := l.Write(t.Context(), l.o.System, Request{Recipients: []string{recipient}}, &file)
	testkit.Check(t, errors.Join(err1, err2, err3, err4))
	keys.Signer, keys.Successors = known.Public().(ed25519.PublicKey), true
	r, err := backupfile.Open(&file, keys)
	testkit.Check(t, err)
	r.Close()
}

func TestDrillIsNotSeeded(t *testing.T) {
	t.Parallel()
	seed, _ := seeder(t)
	l := emptyLeader(t)
	testkit.Check(t, l.space.Write(t.Context(), []byte(caspace.DrillRow), []byte("1")))
	if s := seed(l); s.Recovery.Code != "" || s.Schedule != nil {
		t.Errorf("got %+v, want no code and no schedule", s)
	}
}

func TestJoinSecretSignsUntilSignerIsRotated(t *testing.T) {
	t.Parallel()
	seed, _ := seeder(t)
	l := emptyLeader(t)
	seed(l)
	for _, rotate := range []bool{false, true} {
		_, err := CodeChange{Service: l.Service, Rotate: rotate}.createAndCommit(t.Context(), l.o.System)
		testkit.Check(t, err)
		if id, err := l.SigningSecret(t.Context()); err != nil || (id == "") != rotate {
			t.Errorf("after a new code with Rotate=%v, SigningSecret = %q, %v", rotate, id, err)
		}
	}
}

func (l *leader) relative() *backupplan.Relative {
	return backupplan.Relate(&backupplan.Plan{Clusters: []*backupplan.Cluster{l.cluster()}}, nil)[0]
}

func TestSeedResumesOnlyASuspendedSchedule(t *testing.T) {
	t.Parallel()
	for _, removed := range []bool{false, true} {
		seed, _ := seeder(t)
		l := emptyLeader(t)
		previous := []byte(`{"to":"/previous","every":3600000000000,"log":1000000000,"keep":7200000000000}`)
		remember, err1 := RememberSchedule(nil, previous)
		suspend, err2 := Suspension{}.Record(previous)
		testkit.Check(t, errors.Join(err1, err2))
		for _, row := range []*state.Put{remember.(*state.Put), suspend.(*state.Put)} {
			testkit.Check(t, l.space.Write(t.Context(), row.Key, row.Value))
		}
		if removed {
			testkit.Check(t, l.removeSchedule(t.Context(), l.o.System))
		}

		if s := seed(l); (s.Schedule == nil) != removed || s.Suspended != nil {
			t.Errorf("removed by an admin: %t; got the schedule %+v, and the suspension %+v", removed, s.Schedule, s.Suspended)
		}
	}
}

package rebuild_test

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/api/problem"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/restore"
	"holdfast.dev/holdfast/internal/pki/carryover"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/server/rebuild"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// backedUp is a cluster with scheduled backups.
type backedUp struct {
	*inprocess.Member
	dir  string
	keys backupfile.Keys
}

func startBackedUp(t *testing.T) *backedUp {
	m := inprocess.NewServer(t, "production")
	m.Start()
	b := &backedUp{Member: m, dir: filepath.Join(t.TempDir(), "backups"), keys: backupfile.Keys{Code: m.RecoveryCode()}}
	inprocess.Call(t, m, api.SetSchedule, backuptypes.ScheduleRequest{To: b.dir, Every: 86400, Log: 1, Keep: 86400})
	awaitBackup(m, time.Now())
	return b
}

// moment returns the current time, once the backups cover it.
func (b *backedUp) moment() time.Time {
	now := time.Now()
	awaitBackup(b.Member, now)
	return now
}

// rotate performs steps of a CA's rotation. A new certificate keeps each step from being automatic.
func (b *backedUp) rotate(name string, steps ...string) {
	for _, step := range steps {
		route := api.RotateCA.At(name)
		if name == "" {
			route = api.RotateClusterCA
			b.CAs().Certified("client", "", "holder")
		} else {
			b.CAs().Certified(name, "server", "holder", "holder.example")
		}
		inprocess.Call(b.T, b, route, admintypes.RotationBody{Step: step})
		testkit.Until(b.T, "the member has adopted the step", func() bool {
			r, err := api.ClusterRotation.Call(b.T.Context(), b, api.RotationQuery{})
			return err == nil && len(r.Waiting) == 0
		})
	}
}

func (b *backedUp) restore(t *testing.T, at time.Time, o rebuild.RestoreOptions) (*inprocess.Member, *rebuild.Restored, error) {
	m := inprocess.NewServer(t, "restored")
	from, err := restore.Find(t.Context(), restore.Options{From: b.dir, Time: at, Keys: b.keys, Getenv: func(string) string { return "" }})
	testkit.Check(t, err)
	r, err := rebuild.Restore(t.Context(), m.Config, m.Env, from, &o)
	return m, r, err
}

func TestRestoreKeepsFinishedRotations(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	b := startBackedUp(t)
	inprocess.Call(t, b.CAs(), api.CreateCA, admintypes.CreateBody{Name: "web", Mode: pkitypes.ModeInternal})
	moments := map[string]time.Time{"before": b.moment()}

	inprocess.Call(t, b, api.RotateCA.At("services"), admintypes.RotationBody{Step: "stage"})
	for _, step := range []string{"stage", "apply"} {
		b.rotate("", step)
		b.rotate("web", step)
		moments["after "+step] = b.moment()
	}
	b.rotate("", "finish")
	b.rotate("web", "finish")

	// The last keys are encrypted with a later secret and for a later recovery code.
	b.ReplaceSecret()
	b.keys.MoreCodes = []seal.Secret{seal.NewSecret([]byte(inprocess.Call(t, b, api.BackupKeys.Create, api.None{}).Code))}
	b.rotate("", "stage", "apply", "finish")
	_, issued := b.CAs().Certified("web", "server", "later", "later.example")
	root := b.Node.Authority.ClusterIssuers.Root()
	b.moment()
	b.Stop()

	for name, at := range moments {
		t.Run(name, func(t *testing.T) {
			m, r, err := b.restore(t, at, rebuild.RestoreOptions{})
			testkit.Check(t, err)
			if carried(r, "ca-rotation") < 2 || len(r.Carried.Undone) > 0 {
				t.Errorf("carried over %+v and undone %+v, want all rotations carried over", r.Carried.Kept, r.Carried.Undone)
			}
			m.Start()

			if roots := m.Node.Authority.ClusterIssuers.Roots(); len(roots) != 1 || !roots[0].Equal(root) {
				t.Errorf("the cluster trusts %d roots, want only the last root", len(roots))
			}
			if !hasRootKey(m) {
				t.Error("the cluster lacks the key of its root")
			}
			if _, cert := m.CAs().Certified("web", "server", "new", "new.example"); !bytes.Equal(cert.AuthorityKeyId, issued.AuthorityKeyId) {
				t.Error("the named CA does not sign with its last key")
			}
			for _, ca := range []string{"web", "services"} {
				if r := inprocess.Call(t, m, api.CARotation.At(ca), api.RotationQuery{}); r.Generation != 1 {
					t.Errorf("%s has the rotation %+v, want generation 1", ca, r)
				}
			}
			inprocess.Call(t, m.CAs(), api.Revoke.At("web"), admintypes.RevokeBody{CommonName: "later"})
		})
	}

	_, r, err := b.restore(t, moments["before"], rebuild.RestoreOptions{SkipLaterRevocations: true})
	testkit.Check(t, err)
	if carried(r, "ca-rotation") > 0 || len(r.Carried.Undone) == 0 {
		t.Errorf("with skipped revocations, got %+v, want the rotations reported as undone", r.Carried)
	}
}

func TestRestoreNeedsTheKeysOfAFinishedRotation(t *testing.T) {
	t.Parallel()
	b := startBackedUp(t)
	removeNewLogs := func(write func()) (remove func()) {
		pattern := filepath.Join(b.dir, "*.log.age")
		before, _ := filepath.Glob(pattern)
		write()
		b.moment()
		after, _ := filepath.Glob(pattern)
		return func() {
			for _, file := range after[len(before):] {
				testkit.Check(t, os.Remove(file))
			}
		}
	}
	inprocess.Put(t, b.Client(), "k", "v")
	at := b.moment()
	inprocess.Put(t, b.Client(), "k", "later")
	b.moment()
	loseStage := removeNewLogs(func() { b.rotate("", "stage") })
	loseApply := removeNewLogs(func() { b.rotate("", "apply") })
	b.rotate("", "finish")
	b.moment()
	b.Stop()

	loseStage()
	_, r, err := b.restore(t, at, rebuild.RestoreOptions{})
	if err != nil || carried(r, "ca-rotation") != 1 {
		t.Fatalf("with the keys after the gap: got %v, want the rotation carried over", err)
	}

	loseApply()
	if _, _, err := b.restore(t, at, rebuild.RestoreOptions{}); !errors.Is(err, carryover.ErrRetiredCA) {
		t.Errorf("with the keys in the gap: got %v, want %v", err, carryover.ErrRetiredCA)
	}
	if _, r, err := b.restore(t, at, rebuild.RestoreOptions{Drill: true}); err != nil || !errors.Is(r.Refusal, carryover.ErrRetiredCA) {
		t.Errorf("a drill: got %v, want a success that predicts the refusal", err)
	}
	if _, _, err := b.restore(t, at, rebuild.RestoreOptions{SkipLaterRevocations: true}); err != nil {
		t.Errorf("with skipped revocations: %v", err)
	}
}

func TestRestoreSuspendsBackupsUntilAnAdminDecides(t *testing.T) {
	t.Parallel()
	b := startBackedUp(t)
	b.Stop()
	suspended := func(m *inprocess.Member) bool {
		status := inprocess.Call(t, m, api.Status, api.None{})
		return slices.ContainsFunc(status.Needs, func(n admintypes.StatusNeed) bool { return n.Reason == problem.BackupSuspended.Reason })
	}

	for _, to := range []string{"", t.TempDir()} {
		m, _, err := b.restore(t, time.Time{}, rebuild.RestoreOptions{})
		testkit.Check(t, err)
		m.Start()
		if !suspended(m) {
			t.Error("the status of the restored cluster does not report the suspended backups")
		}
		inprocess.Call(t, m, api.SetSchedule, backuptypes.ScheduleRequest{To: to, Every: 86400, Log: 1, Keep: 86400})
		inprocess.Call(t, m, api.SetSchedule, backuptypes.ScheduleRequest{})
		if suspended(m) {
			t.Errorf("the problem remains after a schedule to %q", to)
		}
	}

	drill, _, err := b.restore(t, time.Time{}, rebuild.RestoreOptions{Drill: true})
	testkit.Check(t, err)
	drill.Start()
	if suspended(drill) {
		t.Error("the status of a drill reports suspended backups")
	}
}

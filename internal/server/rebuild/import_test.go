package rebuild_test

import (
	"errors"
	"testing"

	"holdfast.dev/holdfast/internal/server/rebuild"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestImportSuspendsBackupSchedule(t *testing.T) {
	t.Parallel()
	for row, want := range map[string]bool{`{"to":"/backups"}`: true, "": false, "{}": false, "no schedule": false} {
		m := inprocess.NewServer(t, "one")
		_, err := rebuild.Import(t.Context(), m.Config, m.Env, "etcd", func(*storage.Engine) ([]byte, error) { return []byte(row), nil })
		testkit.Check(t, err)
		m.Start()

		got, err := m.Node.Backups.Suspension(inprocess.Context(t))
		testkit.Check(t, err)
		if (got != nil) != want || want && got.To != "/backups" {
			t.Errorf("row %q: suspension = %+v, want one: %v", row, got, want)
		}
	}
}

// TestImport makes a secured member of what another store has kept: it has an authority of its own, and others join it. Until it is
// whole, the directory does not start as an empty cluster.
func TestImport(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	broken := errors.New("cut off")
	fill := func(end error) func(*storage.Engine) ([]byte, error) {
		return func(e *storage.Engine) ([]byte, error) {
			l, err := mvcc.NewLoader(e, mvcc.SpaceEtcd, 901)
			testkit.Check(t, err)
			testkit.Check(t, l.Add(mvcc.Version{Key: []byte("k"), Value: []byte("v"), CreateRevision: 5, ModRevision: 901, Version: 7}))
			return nil, errors.Join(l.Close(), end)
		}
	}
	if _, err := rebuild.Import(t.Context(), m.Config, m.Env, "etcd", fill(broken)); !errors.Is(err, broken) {
		t.Fatalf("the import: %v", err)
	}
	m.StartFails("was interrupted")
	_, err := rebuild.Import(t.Context(), m.Config, m.Env, "etcd", fill(nil))
	testkit.Check(t, err)
	if _, err := rebuild.Import(t.Context(), m.Config, m.Env, "etcd", fill(nil)); err == nil {
		t.Error("imported over a member")
	}
	m.Start()
	got, err := m.Client().Get(inprocess.Context(t), "k")
	testkit.Check(t, err)
	if len(got.Kvs) != 1 || got.Kvs[0].ModRevision != 901 || got.Kvs[0].Version != 7 || got.Header.Revision != 901 {
		t.Errorf("%v", got)
	}
	second := inprocess.NewServer(t, "two")
	second.Config.Join = m.JoinToken()
	second.Start()
	inprocess.WantKey(t, second.Client(), "k", "v")
}

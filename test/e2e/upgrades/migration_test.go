package upgrades

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// TestMigrationInPlaceKeepsAllWrites stops the members in different orders, and writes after the first has stopped.
// The membership is either only in the log, or also in Raft snapshots.
func TestMigrationInPlaceKeepsAllWrites(t *testing.T) {
	fixture.ForEachRelease(t, func(t *testing.T, p fixture.EtcdPrograms) {
		orders := map[int][]int{10: {0, 1, 2}, 100000: {1, 2, 0}} // by --snapshot-count
		if sample.Full() {
			orders[3] = []int{2, 1, 0}
		}
		for snapshots, order := range orders {
			t.Run(fmt.Sprintf("stop-%d%d%d", order[0], order[1], order[2]), func(t *testing.T) {
				t.Parallel()
				m := fixture.NewMigration(t, p, fmt.Sprint("--snapshot-count=", snapshots))
				migrate := func() {
					m.Halt(order[0])
					m.Write(order[1])
					want := m.Contents(order[2])
					m.Halt(order[1:]...)
					m.ReplaceBinary(want, order...)
				}
				migrate()
				m.RollBack()
				migrate()
			})
		}
	})
}

// TestMigrationLiveKeepsAllWrites imports a running cluster during writes, adds two members and rolls back.
func TestMigrationLiveKeepsAllWrites(t *testing.T) {
	fixture.ForEachRelease(t, func(t *testing.T, p fixture.EtcdPrograms) {
		m := fixture.NewMigration(t, p)
		w, moved := fixture.StartWriters(t, m.Dial()), m.Path("moved")
		cmd := m.Admin.Command(m.ImportArgs(moved, "--from", strings.Join(m.Endpoints(), ","), "--user", "root:secret",
			"--cacert", m.CA.CertFile(), "--cert", m.ClientCert.CertFile(), "--key", m.ClientCert.KeyFile())...)
		enter, err := cmd.StdinPipe()
		testkit.Check(t, err)
		importing := testkit.Spawn(t, cmd)
		importing.AwaitLog("stop the writers")
		w.Stop()
		m.Write(2)
		_, err = io.WriteString(enter, "\n")
		<-importing.Done()
		testkit.Check(t, errors.Join(err, importing.Wait()))
		want := m.Contents(1)
		m.Halt(0, 1, 2)
		for i := range 3 {
			testkit.Check(t, os.RemoveAll(m.Members[i].DataDir))
		}
		m.Admin.Start("--data-dir", moved)
		testkit.Check(t, os.Mkdir(m.Members[0].DataDir, 0o700)) // ReturnToEtcd moves it away
		m.JoinAsLearner(1, m.RunWithKubeadmArgs)
		m.JoinAsLearner(2, m.RunWithKubeadmArgs)
		m.Verify(want, 0, 1, 2)
		m.RollBack()
	})
}

// TestMigrationOfSurvivorKeepsAllWrites forces a cluster from a promoted learner whose log is in --wal-dir.
func TestMigrationOfSurvivorKeepsAllWrites(t *testing.T) {
	fixture.ForEachRelease(t, func(t *testing.T, p fixture.EtcdPrograms) {
		m := fixture.NewMigration(t, p)
		m.Write(2)
		want := m.Contents(2)
		m.Halt(2, 1, 0)
		wal := m.Path("wal")
		testkit.Check(t, os.Rename(filepath.Join(m.Members[2].DataDir, "member", "wal"), wal))
		args := m.ImportArgs(m.Path("copy"), filepath.Join(m.Members[2].DataDir, "member", "snap", "db"))
		if out, err := m.Run(args...); err == nil || !strings.Contains(out, "--wal-dir") {
			t.Errorf("an import without the log: %v\n%s", err, out)
		}
		m.Must(append(args, "--wal-dir", wal)...)
		m.Members[2].Flags = []string{"--force-new-cluster", "--wal-dir", wal}
		m.ReplaceBinary(want, 2)
	})
}

// TestMigrationAfterCrashKeepsAllWrites kills etcd right after a write. Holdfast either serves the write, or
// refuses with a hint that works.
func TestMigrationAfterCrashKeepsAllWrites(t *testing.T) {
	fixture.ForEachRelease(t, func(t *testing.T, p fixture.EtcdPrograms) {
		m := fixture.NewMigration(t, p, "--backend-batch-interval=1h") // keeps the last writes out of the database
		m.Write(1)
		want := m.Contents(1)
		for _, member := range m.Members {
			member.Kill()
		}
		for i := range 3 {
			m.Members[i].Launch()
		}
		if fixture.LogsWithin(m.Members[0].Process, clustertest.ReadyLine, time.Minute) {
			m.Verify(want, 0, 1, 2)
			return
		}
		m.Members[0].AwaitLog("write-ahead log contains writes")
		m.Halt(0, 1, 2)
		m.RunEtcd(0, 1, 2)
		m.Halt(0, 1, 2)
		m.ReplaceBinary(want, 0, 1, 2)
	})
}

package e2e

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// forEachRelease runs a test for each subdirectory of HOLDFAST_ETCD_RELEASES, which contains the
// etcd and etcdutl of one release.
func forEachRelease(t *testing.T, test func(*testing.T, etcdPrograms)) {
	root := os.Getenv("HOLDFAST_ETCD_RELEASES")
	if root == "" {
		t.Skip("requires several etcd releases; `make test-migration` runs it")
	}
	releases, err := os.ReadDir(root)
	if len(releases) == 0 {
		t.Fatalf("no release in %s: %v", root, err)
	}
	for _, r := range releases {
		t.Run(r.Name(), func(t *testing.T) {
			t.Parallel()
			p := etcdPrograms{filepath.Join(root, r.Name(), "etcd"), filepath.Join(root, r.Name(), "etcdutl")}
			if out, err := exec.Command(p.etcd, "--version").Output(); !strings.Contains(string(out), "etcd Version: "+r.Name()) {
				t.Fatalf("%s is not etcd %s: %v\n%s", p.etcd, r.Name(), err, out)
			}
			test(t, p)
		})
	}
}

// migration is a three-member cluster that moves between etcd and Holdfast.
type migration struct {
	*testCluster
	etcdPrograms
	acked []string // keys of acknowledged writes
	seen  position
}

// position holds the highest values that a client has seen under a cluster ID.
type position struct {
	cluster, term, index uint64
	revision             int64
}

// listing returns an --initial-cluster flag with the given members.
func (c *testCluster) listing(members ...int) string {
	var parts []string
	for _, i := range members {
		parts = append(parts, fmt.Sprintf("m%d=%s", i, c.Members[i].URL(clustertest.Peer)))
	}
	return "--initial-cluster=" + strings.Join(parts, ",")
}

// kubeadmArgs returns the flags of member i, which list only the members that joined before it.
func (c *testCluster) kubeadmArgs(i int) []string {
	args := []string{c.listing([]int{0, 1, 2}[:i+1]...)}
	if i > 0 {
		args = append(args, "--initial-cluster-state=existing")
	}
	return args
}

// joinAsLearner adds member i through member 0, starts it and promotes it.
func (c *testCluster) joinAsLearner(i int, start func(members ...int)) {
	var id uint64
	c.retryRequest(0, "member add", func(ctx context.Context, cl *clientv3.Client) error {
		added, err := cl.MemberAddAsLearner(ctx, []string{c.Members[i].URL(clustertest.Peer)})
		if err == nil {
			id = added.Member.ID
		}
		return err
	})
	start(i)
	c.retryRequest(0, "member promote", func(ctx context.Context, cl *clientv3.Client) error {
		if _, err := cl.MemberPromote(ctx, id); !errors.Is(err, rpctypes.ErrMemberNotLearner) {
			return err
		}
		return nil
	})
}

// newMigration builds an etcd cluster as kubeadm does, with users, leases and a compaction.
func newMigration(t *testing.T, p etcdPrograms, extra ...string) *migration {
	m := &migration{testCluster: withClients(t, clustertest.New(t, clustertest.Etcd, 3, clustertest.Flags(append(extra, "--bcrypt-cost=4")...))), etcdPrograms: p}
	m.ClientCert = m.CA.Issue("root")
	for range 3 { // raises the term
		m.runEtcd(0)
		m.halt(0)
	}
	m.runEtcd(0)
	m.joinAsLearner(1, m.runEtcd)
	m.joinAsLearner(2, m.runEtcd)
	m.retryRequest(0, "a rejected change is logged", func(ctx context.Context, cl *clientv3.Client) error {
		if _, err := cl.MemberAdd(ctx, []string{m.Members[0].URL(clustertest.Peer)}); !errors.Is(err, rpctypes.ErrPeerURLExist) {
			return fmt.Errorf("member add returned %v", err)
		}
		return nil
	})
	fill(t, m.dial(0), 1000)
	for _, command := range []string{
		"role add app", "role grant-permission app readwrite /app/ --prefix", "user add app:secret", "user grant-role app app",
		"role add root", "user add root:secret", "user grant-role root root", "auth enable",
	} {
		m.mustCtl(strings.Fields(command)...)
	}
	m.write(0)
	return m
}

func (m *migration) runEtcd(members ...int) {
	for _, i := range members {
		launchEtcd(m.Members[i], m.etcd, m.kubeadmArgs(i)...)
	}
	for _, i := range members {
		m.Members[i].AwaitReady()
	}
}

func (c *testCluster) runWithKubeadmArgs(members ...int) {
	for _, i := range members {
		c.Members[i].Launch(c.kubeadmArgs(i)...)
	}
	for _, i := range members {
		c.Members[i].AwaitReady()
	}
}

func (c *testCluster) halt(members ...int) {
	for _, i := range members {
		_ = c.Members[i].Stop() // etcd reports the signal as an error
	}
}

// write makes acknowledged writes through member i.
func (m *migration) write(i int) {
	for range 5 {
		key := fmt.Sprint("/acked/", len(m.acked))
		m.putAt(i, key)
		m.acked = append(m.acked, key)
	}
	m.observe(i)
}

// observe fails if the revision has decreased, or if the term or the index has decreased under the
// same cluster ID. Patroni 4.0.6 and later apply this rule to the term.
func (m *migration) observe(i int) {
	m.t.Helper()
	// Settle cannot be used: with authentication, etcd's gateway rejects a certificate with a name.
	m.retryRequest(i, "a linearizable read", func(ctx context.Context, cl *clientv3.Client) error {
		_, err := cl.Get(ctx, "x")
		return err
	})
	s, err := m.dial(i).Status(m.t.Context(), m.Members[i].URL(clustertest.Client))
	check(m.t, err)
	now := position{s.Header.ClusterId, s.Header.RaftTerm, s.RaftIndex, s.Header.Revision}
	if now.revision < m.seen.revision || now.cluster == m.seen.cluster && (now.term < m.seen.term || now.index < m.seen.index) {
		m.t.Fatalf("member %d reports %+v after %+v", i, now, m.seen)
	}
	m.seen = now
}

func (m *migration) contents(i int) []string {
	lines, _ := dump(m.t, m.dial(i))
	return lines
}

// verify checks the data, the access rules and the membership on each of the given members.
func (m *migration) verify(want []string, members ...int) {
	t, ctx := m.t, m.t.Context()
	t.Helper()
	for _, i := range members {
		m.observe(i)
		sameDump(t, fmt.Sprint("member ", i), m.contents(i), want)
		cl := m.dial(i)
		if got, err := cl.Get(ctx, "/acked/", clientv3.WithPrefix()); err != nil || len(got.Kvs) != len(m.acked) {
			t.Fatalf("member %d lacks some of the %d acknowledged writes: %v", i, len(m.acked), err)
		}
		if _, err := cl.Get(ctx, "x", clientv3.WithRev(2)); !errors.Is(err, rpctypes.ErrCompacted) {
			t.Errorf("member %d, reading a compacted revision: %v", i, err)
		}
		list, err := cl.MemberList(ctx)
		check(t, err)
		for _, member := range list.Members {
			if member.IsLearner || len(list.Members) != len(members) {
				t.Fatalf("member %d lists %v, want %d voters", i, list.Members, len(members))
			}
		}
		config := m.config([]string{m.Members[i].URL(clustertest.Client)})
		config.Username, config.Password, config.TLS = "app", "secret", m.ServerCert.ClientTLS(m.CA)
		app, err := clientv3.New(config)
		check(t, err)
		_, allowed := app.Get(ctx, "/app/x")
		_, denied := app.Get(ctx, "/acked/0")
		if closeClient(app); allowed != nil || !errors.Is(denied, rpctypes.ErrPermissionDenied) {
			t.Errorf("member %d: a permitted read returns %v, and a forbidden read returns %v", i, allowed, denied)
		}
	}
}

// replaceBinary starts Holdfast on etcd's directories, and checks that the cluster ID is kept.
func (m *migration) replaceBinary(want []string, members ...int) {
	m.t.Helper()
	before := m.seen
	m.runWithKubeadmArgs(members...)
	if m.verify(want, members...); m.seen.cluster != before.cluster {
		m.t.Fatalf("the cluster ID changed from %x to %x", before.cluster, m.seen.cluster)
	}
	m.t.Logf("etcd %+v, Holdfast %+v", before, m.seen)
}

func (c *testCluster) saveSnapshot(i int) string {
	file := filepath.Join(c.t.TempDir(), "snapshot.db")
	snapshot, err := c.dial(i).Snapshot(c.t.Context())
	check(c.t, err)
	data, err := io.ReadAll(snapshot)
	check(c.t, errors.Join(err, snapshot.Close(), os.WriteFile(file, data, 0o600)))
	return file
}

// returnToEtcd follows the rollback steps of the migration guide.
func (m *migration) returnToEtcd() {
	file := m.saveSnapshot(0)
	m.halt(0, 1, 2)
	for i := range 3 {
		check(m.t, os.Rename(m.Members[i].DataDir, m.Members[i].DataDir+".holdfast"))
		run(m.t, m.etcdutl, "snapshot", "restore", file, "--data-dir", m.Members[i].DataDir, "--name", fmt.Sprint("m", i),
			"--initial-advertise-peer-urls", m.Members[i].URL(clustertest.Peer), m.listing(0, 1, 2), "--initial-cluster-token=rollback")
	}
	m.runEtcd(0, 1, 2)
}

// rollBack checks that etcd serves the writes that Holdfast has acknowledged, also after a restart.
func (m *migration) rollBack() {
	m.write(0)
	want := m.contents(0)
	m.returnToEtcd()
	m.verify(want, 0, 1, 2)
	m.write(1)
	m.halt(2)
	m.runEtcd(2)
	m.write(2)
}

// TestMigrationInPlaceKeepsAllWrites stops the members in different orders, and writes after the first has stopped.
// The membership is either only in the log, or also in Raft snapshots.
func TestMigrationInPlaceKeepsAllWrites(t *testing.T) {
	forEachRelease(t, func(t *testing.T, p etcdPrograms) {
		for snapshots, order := range map[int][]int{10: {0, 1, 2}, 100000: {1, 2, 0}, 3: {2, 1, 0}} {
			t.Run(fmt.Sprintf("stop-%d%d%d", order[0], order[1], order[2]), func(t *testing.T) {
				t.Parallel()
				m := newMigration(t, p, fmt.Sprint("--snapshot-count=", snapshots))
				migrate := func() {
					m.halt(order[0])
					m.write(order[1])
					want := m.contents(order[2])
					m.halt(order[1:]...)
					m.replaceBinary(want, order...)
				}
				migrate()
				m.rollBack()
				migrate()
			})
		}
	})
}

// TestMigrationLiveKeepsAllWrites imports a running cluster during writes, adds two members and rolls back.
func TestMigrationLiveKeepsAllWrites(t *testing.T) {
	forEachRelease(t, func(t *testing.T, p etcdPrograms) {
		m := newMigration(t, p)
		w, moved := startWriters(t, m.dial()), m.Path("moved")
		cmd := m.Admin.Command(m.importArgs(moved, "--from", strings.Join(m.Endpoints(), ","), "--user", "root:secret",
			"--cacert", m.CA.CertFile(), "--cert", m.ClientCert.CertFile(), "--key", m.ClientCert.KeyFile())...)
		enter, err := cmd.StdinPipe()
		check(t, err)
		importing := testkit.Spawn(t, cmd)
		importing.AwaitLog("stop the writers")
		w.stop()
		m.write(2)
		_, err = io.WriteString(enter, "\n")
		<-importing.Done()
		check(t, errors.Join(err, importing.Wait()))
		want := m.contents(1)
		m.halt(0, 1, 2)
		for i := range 3 {
			check(t, os.RemoveAll(m.Members[i].DataDir))
		}
		m.Admin.Start("--data-dir", moved)
		check(t, os.Mkdir(m.Members[0].DataDir, 0o700)) // returnToEtcd moves it away
		m.joinAsLearner(1, m.runWithKubeadmArgs)
		m.joinAsLearner(2, m.runWithKubeadmArgs)
		m.verify(want, 0, 1, 2)
		m.rollBack()
	})
}

// TestMigrationOfSurvivorKeepsAllWrites forces a cluster from a promoted learner whose log is in --wal-dir.
func TestMigrationOfSurvivorKeepsAllWrites(t *testing.T) {
	forEachRelease(t, func(t *testing.T, p etcdPrograms) {
		m := newMigration(t, p)
		m.write(2)
		want := m.contents(2)
		m.halt(2, 1, 0)
		wal := m.Path("wal")
		check(t, os.Rename(filepath.Join(m.Members[2].DataDir, "member", "wal"), wal))
		args := m.importArgs(m.Path("copy"), filepath.Join(m.Members[2].DataDir, "member", "snap", "db"))
		if out, err := m.Run(args...); err == nil || !strings.Contains(out, "--wal-dir") {
			t.Errorf("an import without the log: %v\n%s", err, out)
		}
		m.Must(append(args, "--wal-dir", wal)...)
		m.Members[2].Flags = []string{"--force-new-cluster", "--wal-dir", wal}
		m.replaceBinary(want, 2)
	})
}

// TestMigrationAfterCrashKeepsAllWrites kills etcd right after a write. Holdfast either serves the write, or
// refuses with a hint that works.
func TestMigrationAfterCrashKeepsAllWrites(t *testing.T) {
	forEachRelease(t, func(t *testing.T, p etcdPrograms) {
		m := newMigration(t, p, "--backend-batch-interval=1h") // keeps the last writes out of the database
		m.write(1)
		want := m.contents(1)
		for _, member := range m.Members {
			member.Kill()
		}
		for i := range 3 {
			m.Members[i].Launch()
		}
		if logsWithin(m.Members[0].Process, clustertest.ReadyLine, time.Minute) {
			m.verify(want, 0, 1, 2)
			return
		}
		m.Members[0].AwaitLog("write-ahead log contains writes")
		m.halt(0, 1, 2)
		m.runEtcd(0, 1, 2)
		m.halt(0, 1, 2)
		m.replaceBinary(want, 0, 1, 2)
	})
}

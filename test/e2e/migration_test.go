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
	*cluster
	etcdPrograms
	acked []string // keys of acknowledged writes
	seen  position
}

// position holds the highest values that a client has seen under a cluster ID.
type position struct {
	cluster, term, index uint64
	revision             int64
}

func (c *cluster) peerURL(i int) string { return fmt.Sprintf("https://127.0.0.1:%d", c.peerPorts[i]) }

// listing returns an --initial-cluster flag with the given members.
func (c *cluster) listing(members ...int) string {
	var parts []string
	for _, i := range members {
		parts = append(parts, fmt.Sprintf("m%d=%s", i, c.peerURL(i)))
	}
	return "--initial-cluster=" + strings.Join(parts, ",")
}

// kubeadmArgs returns the flags of member i, which list only the members that joined before it.
func (c *cluster) kubeadmArgs(i int) []string {
	args := append(c.args(i), c.listing([]int{0, 1, 2}[:i+1]...))
	if i > 0 {
		args = append(args, "--initial-cluster-state=existing")
	}
	return args
}

// joinAsLearner adds member i through member 0, starts it and promotes it.
func (c *cluster) joinAsLearner(i int, start func(members ...int)) {
	var id uint64
	c.eventually(0, "member add", func(ctx context.Context, cl *clientv3.Client) error {
		added, err := cl.MemberAddAsLearner(ctx, []string{c.peerURL(i)})
		if err == nil {
			id = added.Member.ID
		}
		return err
	})
	start(i)
	c.eventually(0, "member promote", func(ctx context.Context, cl *clientv3.Client) error {
		if _, err := cl.MemberPromote(ctx, id); !errors.Is(err, rpctypes.ErrMemberNotLearner) {
			return err
		}
		return nil
	})
}

// newMigration builds an etcd cluster as kubeadm does, with users, leases and a compaction.
func newMigration(t *testing.T, p etcdPrograms, extra ...string) *migration {
	m := &migration{cluster: layOutCluster(t, 3, append(extra, "--bcrypt-cost=4")...), etcdPrograms: p}
	m.client = m.ca.issue("root", nil)
	for range 3 { // raises the term
		m.runEtcd(0)
		m.halt(0)
	}
	m.runEtcd(0)
	m.joinAsLearner(1, m.runEtcd)
	m.joinAsLearner(2, m.runEtcd)
	m.eventually(0, "a rejected change is logged", func(ctx context.Context, cl *clientv3.Client) error {
		if _, err := cl.MemberAdd(ctx, []string{m.peerURL(0)}); !errors.Is(err, rpctypes.ErrPeerURLExist) {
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
		m.members[i] = launch(m.t, exec.Command(m.etcd, m.kubeadmArgs(i)[1:]...))
	}
	for _, i := range members {
		m.ready(i)
	}
}

func (c *cluster) runWithKubeadmArgs(members ...int) {
	for _, i := range members {
		c.members[i] = spawn(c.t, nil, c.kubeadmArgs(i)...)
	}
	for _, i := range members {
		c.ready(i)
	}
}

func (c *cluster) halt(members ...int) {
	for _, i := range members {
		_ = c.members[i].stop() // etcd reports the signal as an error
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
	m.awaitLeader(i)
	s, err := m.dial(i).Status(m.t.Context(), m.endpoint(i))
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
		config := m.config([]string{m.endpoint(i)})
		config.Username, config.Password, config.TLS = "app", "secret", m.tls(m.server)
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

func (c *cluster) saveSnapshot(i int) string {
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
		check(m.t, os.Rename(m.dataDir(i), m.dataDir(i)+".holdfast"))
		run(m.t, m.etcdutl, "snapshot", "restore", file, "--data-dir", m.dataDir(i), "--name", fmt.Sprint("m", i),
			"--initial-advertise-peer-urls", m.peerURL(i), m.listing(0, 1, 2), "--initial-cluster-token=rollback")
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

// TestMigrationInPlace stops the members in different orders, and writes after the first has stopped.
// The membership is either only in the log, or also in Raft snapshots.
func TestMigrationInPlace(t *testing.T) {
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

// TestMigrationLive imports a running cluster during writes, adds two members and rolls back.
func TestMigrationLive(t *testing.T) {
	forEachRelease(t, func(t *testing.T, p etcdPrograms) {
		m := newMigration(t, p)
		w, moved := startWriters(t, m.dial()), filepath.Join(m.dir, "moved")
		cmd := command(t, nil, m.importArgs(moved, "--from", strings.Join(m.endpoints(), ","), "--user", "root:secret",
			"--cacert", m.ca.path, "--cert", m.client.cert, "--key", m.client.key)...)
		enter, err := cmd.StdinPipe()
		check(t, err)
		importing := launch(t, cmd)
		if !importing.log.wait("stop the writers", time.Minute) {
			t.Fatalf("the import has not caught up:\n%s", tail(importing.log.String()))
		}
		w.stop()
		m.write(2)
		_, err = io.WriteString(enter, "\n")
		<-importing.done
		check(t, errors.Join(err, importing.err))
		want := m.contents(1)
		m.halt(0, 1, 2)
		for i := range 3 {
			check(t, os.RemoveAll(m.dataDir(i)))
		}
		m.startOn(moved)
		check(t, os.Mkdir(m.dataDir(0), 0o700)) // returnToEtcd moves it away
		m.joinAsLearner(1, m.runWithKubeadmArgs)
		m.joinAsLearner(2, m.runWithKubeadmArgs)
		m.verify(want, 0, 1, 2)
		m.rollBack()
	})
}

// TestMigrationOfSurvivor forces a cluster from a promoted learner whose log is in --wal-dir.
func TestMigrationOfSurvivor(t *testing.T) {
	forEachRelease(t, func(t *testing.T, p etcdPrograms) {
		m := newMigration(t, p)
		m.write(2)
		want := m.contents(2)
		m.halt(2, 1, 0)
		wal := filepath.Join(m.dir, "wal")
		check(t, os.Rename(filepath.Join(m.dataDir(2), "member", "wal"), wal))
		args := m.importArgs(filepath.Join(m.dir, "copy"), filepath.Join(m.dataDir(2), "member", "snap", "db"))
		if out, err := runHoldfast(t, args...); err == nil || !strings.Contains(out, "--wal-dir") {
			t.Errorf("an import without the log: %v\n%s", err, out)
		}
		run(t, build(t).holdfast, append(args, "--wal-dir", wal)...)
		m.extra = []string{"--force-new-cluster", "--wal-dir", wal}
		m.replaceBinary(want, 2)
	})
}

// TestMigrationAfterCrash kills etcd right after a write. Holdfast either serves the write, or
// refuses with a hint that works.
func TestMigrationAfterCrash(t *testing.T) {
	forEachRelease(t, func(t *testing.T, p etcdPrograms) {
		m := newMigration(t, p, "--backend-batch-interval=1h") // keeps the last writes out of the database
		m.write(1)
		want := m.contents(1)
		for _, member := range m.members {
			member.kill()
		}
		for i := range 3 {
			m.restart(i)
		}
		if m.members[0].log.wait(readyLine, time.Minute) {
			m.verify(want, 0, 1, 2)
			return
		}
		m.says(0, "write-ahead log contains writes")
		m.halt(0, 1, 2)
		m.runEtcd(0, 1, 2)
		m.halt(0, 1, 2)
		m.replaceBinary(want, 0, 1, 2)
	})
}

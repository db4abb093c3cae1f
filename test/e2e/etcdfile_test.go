package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

// etcdPrograms are the real server and its offline tool.
type etcdPrograms struct{ etcd, etcdutl string }

var builtEtcd = sync.OnceValues(func() (etcdPrograms, error) {
	own, err := builtPrograms()
	if err != nil {
		return etcdPrograms{}, err
	}
	dir := filepath.Dir(own.etcdctl)
	p := etcdPrograms{etcd: filepath.Join(dir, "etcd"), etcdutl: filepath.Join(dir, "etcdutl")}
	for to, module := range map[string]string{p.etcd: "go.etcd.io/etcd/server/v3", p.etcdutl: "go.etcd.io/etcd/etcdutl/v3"} {
		if out, err := exec.Command("go", "-C", filepath.Join("..", "compat", "etcd"), "build", "-o", to, module).CombinedOutput(); err != nil {
			return etcdPrograms{}, fmt.Errorf("building %s: %w\n%s", module, err, out)
		}
	}
	return p, nil
})

// run runs a program that must succeed and returns what it printed.
func run(t *testing.T, program string, args ...string) string {
	t.Helper()
	out, err := exec.Command(program, args...).Output()
	if err != nil {
		var failed *exec.ExitError
		errors.As(err, &failed)
		t.Fatalf("%s %s: %v\n%s", filepath.Base(program), strings.Join(args, " "), err, failed.Stderr)
	}
	return string(out)
}

// plainServer is one member that speaks HTTP: Holdfast or the real etcd.
type plainServer struct {
	t             *testing.T
	client, peer  string
	name, dataDir string
	*process      // of Holdfast
}

func newPlainServer(t *testing.T, name string) *plainServer {
	ports := freePorts(t, 2)
	s := &plainServer{t: t, name: name, dataDir: filepath.Join(t.TempDir(), name)}
	s.client, s.peer = fmt.Sprintf("http://127.0.0.1:%d", ports[0]), fmt.Sprintf("http://127.0.0.1:%d", ports[1])
	return s
}

func (s *plainServer) flags() []string {
	return []string{
		"--name", s.name, "--data-dir", s.dataDir, "--listen-client-urls", s.client, "--advertise-client-urls", s.client,
		"--listen-peer-urls", s.peer, "--initial-advertise-peer-urls", s.peer, "--initial-cluster", s.name + "=" + s.peer,
	}
}

func (s *plainServer) dial(user string) *clientv3.Client {
	s.t.Helper()
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{s.client}, DialTimeout: 30 * time.Second, Logger: zap.NewNop(), Username: user, Password: user})
	check(s.t, err)
	s.t.Cleanup(func() { c.Close() })
	return c
}

// startRestored starts the real etcd on a snapshot.
func startRestored(t *testing.T, programs etcdPrograms, file string) *plainServer {
	t.Helper()
	s := newPlainServer(t, "restored")
	run(t, programs.etcdutl, "snapshot", "restore", file, "--data-dir", s.dataDir, "--name", s.name,
		"--initial-cluster", s.name+"="+s.peer, "--initial-advertise-peer-urls", s.peer)
	log := newLogBuffer()
	cmd := exec.Command(programs.etcd, s.flags()...)
	cmd.Stdout, cmd.Stderr = log, log
	check(t, cmd.Start())
	t.Cleanup(func() { cmd.Process.Kill(); cmd.Wait() })
	if !log.wait(readyLine, 60*time.Second) {
		t.Fatalf("etcd does not start on the snapshot:\n%s", tail(log.String()))
	}
	return s
}

// TestFileForEtcd moves a store into the real etcd, with etcd's own tools, and looks for differences.
func TestFileForEtcd(t *testing.T) {
	programs, err := builtEtcd()
	check(t, err)
	keys := 30_000
	if testing.Short() {
		keys = 1_500
	}
	from := newPlainServer(t, "holdfast")
	from.process = start(t, nil, append([]string{"etcd"}, from.flags()...)...)
	compacted := fillForEtcd(t, from.dial(""), keys)

	dir := t.TempDir()
	file, again := filepath.Join(dir, "etcdctl.db"), filepath.Join(dir, "holdfast.db")
	run(t, build(t).etcdctl, "--endpoints", from.client, "--user", "root:root", "snapshot", "save", file)
	run(t, build(t).holdfast, "ctl", "--endpoints", from.client, "--user", "root:root", "snapshot", "save", again)
	a := from.dial("root")
	now, err := a.Get(t.Context(), "\x00", clientv3.WithFromKey(), clientv3.WithCountOnly())
	check(t, err)
	for _, f := range []string{file, again} {
		var status struct {
			Revision, TotalKey int64
			Version            string
		}
		check(t, json.Unmarshal([]byte(run(t, programs.etcdutl, "snapshot", "status", f, "-w", "json")), &status))
		if status.Revision != now.Header.Revision || status.TotalKey != now.Count || status.Version != "3.6.0" {
			t.Errorf("status of %s: %+v, want revision %d and %d keys", f, status, now.Header.Revision, now.Count)
		}
	}
	if table := run(t, programs.etcdutl, "snapshot", "status", file, "-w", "table"); !strings.Contains(table, fmt.Sprint(now.Header.Revision)) {
		t.Errorf("status as a table:\n%s", table)
	}

	to := startRestored(t, programs, file)
	b := to.dial("root")
	compareStores(t, a, b, compacted)
	compareUsers(t, a, b)
	put, err := b.Put(t.Context(), "new", "value")
	check(t, err)
	if put.Header.Revision != now.Header.Revision+1 {
		t.Errorf("the first write has revision %d, the last one before it had %d", put.Header.Revision, now.Header.Revision)
	}
	_, err = b.Compact(t.Context(), put.Header.Revision)
	check(t, err)
	_, err = b.Delete(t.Context(), "/", clientv3.WithPrefix())
	check(t, err)
}

// fillForEtcd writes keys with history before and after a compaction, whose revision it returns, leases, users and roles.
func fillForEtcd(t *testing.T, c *clientv3.Client, keys int) (compacted int64) {
	t.Helper()
	ctx := t.Context()
	lease, err := c.Grant(ctx, 3600)
	check(t, err)
	write := func(n int, value string) (revision int64) {
		for i := 0; i < n; i += 50 {
			var ops []clientv3.Op
			for j := range 50 {
				key := fmt.Sprintf("/registry/%d", (i+j)*7919%keys)
				op := clientv3.OpPut(key, strings.Repeat(value, 1+(i+j)%40))
				if j == 7 {
					op = clientv3.OpPut(key, value, clientv3.WithLease(lease.ID))
				}
				ops = append(ops, op)
			}
			resp, err := c.Txn(ctx).Then(ops...).Commit()
			check(t, err)
			revision = resp.Header.Revision
		}
		return revision
	}
	write(keys, "first")
	compacted = write(keys/3, "second")
	_, err = c.Delete(ctx, "/registry/1", clientv3.WithPrefix())
	check(t, err)
	_, err = c.Compact(ctx, compacted)
	check(t, err)
	write(keys/5, "third")
	_, err = c.Put(ctx, "large", strings.Repeat("x", 1<<20))
	check(t, err)
	gone, err := c.Put(ctx, "gone", "")
	check(t, err)
	_, err = c.Delete(ctx, "gone")
	check(t, err)
	if gone.Header.Revision <= compacted {
		t.Fatal("nothing was written after the compaction")
	}

	_, err = c.RoleAdd(ctx, "reader")
	check(t, err)
	_, err = c.RoleGrantPermission(ctx, "reader", "/registry/", "/registry0", clientv3.PermissionType(clientv3.PermRead))
	check(t, err)
	for name, role := range map[string]string{"root": "root", "ann": "reader"} {
		_, err = c.UserAdd(ctx, name, name)
		check(t, err)
		_, err = c.UserGrantRole(ctx, name, role)
		check(t, err)
	}
	_, err = c.AuthEnable(ctx)
	check(t, err)
	return compacted
}

// compareStores compares keys, history and leases of two servers.
func compareStores(t *testing.T, a, b *clientv3.Client, compacted int64) {
	t.Helper()
	ctx := t.Context()
	now, err := a.Get(ctx, "x")
	check(t, err)
	for _, revision := range []int64{compacted, compacted + 1, (compacted + now.Header.Revision) / 2, now.Header.Revision} {
		var all [2]*clientv3.GetResponse
		for i, c := range []*clientv3.Client{a, b} {
			all[i], err = c.Get(ctx, "\x00", clientv3.WithFromKey(), clientv3.WithRev(revision))
			check(t, err)
		}
		if all[0].Header.Revision != all[1].Header.Revision || len(all[0].Kvs) != len(all[1].Kvs) {
			t.Fatalf("revision %d: %d keys of %d, and %d of %d", revision, len(all[0].Kvs), all[0].Header.Revision, len(all[1].Kvs), all[1].Header.Revision)
		}
		for i, kv := range all[0].Kvs {
			if got := all[1].Kvs[i]; got.String() != kv.String() {
				t.Fatalf("revision %d: %.200s, and %.200s", revision, kv, got)
			}
		}
	}
	if _, err := b.Get(ctx, "x", clientv3.WithRev(compacted-1)); !errors.Is(err, rpctypes.ErrCompacted) {
		t.Errorf("below the compaction: %v", err)
	}
	if want, got := eventsSince(t, a, compacted, now.Header.Revision), eventsSince(t, b, compacted, now.Header.Revision); !slices.Equal(want, got) {
		t.Errorf("%d events since the compaction, and %d, or others", len(want), len(got))
	}
	leases, err := b.Leases(ctx)
	check(t, err)
	wantLeases, err := a.Leases(ctx)
	check(t, err)
	if len(leases.Leases) != 1 || leases.Leases[0] != wantLeases.Leases[0] {
		t.Fatalf("leases %v, and %v", wantLeases.Leases, leases.Leases)
	}
	var attached [2]int
	for i, c := range []*clientv3.Client{a, b} {
		info, err := c.TimeToLive(ctx, leases.Leases[0].ID, clientv3.WithAttachedKeys())
		check(t, err)
		attached[i] = len(info.Keys)
		if info.GrantedTTL != 3600 || info.TTL < 3000 {
			t.Errorf("lease: %+v", info.TTL)
		}
	}
	if attached[0] != attached[1] || attached[0] == 0 {
		t.Errorf("keys of the lease: %d, and %d", attached[0], attached[1])
	}
}

// eventsSince watches from a revision on until another.
func eventsSince(t *testing.T, c *clientv3.Client, from, to int64) (events []string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for resp := range c.Watch(ctx, "\x00", clientv3.WithFromKey(), clientv3.WithRev(from)) {
		check(t, resp.Err())
		for _, e := range resp.Events {
			events = append(events, e.String())
		}
		if n := len(resp.Events); n > 0 && resp.Events[n-1].Kv.ModRevision == to {
			return events
		}
	}
	t.Fatalf("no event of revision %d", to)
	return nil
}

// compareUsers logs in and looks at what users may do.
func compareUsers(t *testing.T, a, b *clientv3.Client) {
	t.Helper()
	ctx := t.Context()
	var seen [2]string
	for i, c := range []*clientv3.Client{a, b} {
		users, err := c.UserList(ctx)
		check(t, err)
		ann, err := c.UserGet(ctx, "ann")
		check(t, err)
		roles, err := c.RoleList(ctx)
		check(t, err)
		reader, err := c.RoleGet(ctx, "reader")
		check(t, err)
		status, err := c.AuthStatus(ctx)
		check(t, err)
		seen[i] = fmt.Sprint(users.Users, ann.Roles, roles.Roles, reader.Perm, status.Enabled, status.AuthRevision)

		as, err := clientv3.New(clientv3.Config{Endpoints: c.Endpoints(), Username: "ann", Password: "ann", DialTimeout: 30 * time.Second, Logger: zap.NewNop()})
		check(t, err)
		defer as.Close()
		if _, err := as.Get(ctx, "/registry/2"); err != nil {
			t.Errorf("ann reads what she may: %v", err)
		}
		if _, err := as.Put(ctx, "/registry/2", ""); !errors.Is(err, rpctypes.ErrPermissionDenied) {
			t.Errorf("ann writes what she may only read: %v", err)
		}
	}
	if seen[0] != seen[1] {
		t.Errorf("users and roles:\n%s\n%s", seen[0], seen[1])
	}
}

// TestFileForEtcdOfAServer: under `holdfast server` the admin gets one, without anything that is Holdfast's own, and other clients
// get none.
func TestFileForEtcdOfAServer(t *testing.T) {
	programs, err := builtEtcd()
	check(t, err)
	s := newSecured(t, 1)
	s.must("ctl", "put", "key", "value")
	s.must("ctl", "snapshot", "save", s.path("file.db"))
	restored := startRestored(t, programs, s.path("file.db")).dial("")
	all, err := restored.Get(t.Context(), "\x00", clientv3.WithFromKey())
	check(t, err)
	if len(all.Kvs) != 1 || string(all.Kvs[0].Key) != "key" || string(all.Kvs[0].Value) != "value" {
		t.Errorf("%v", all.Kvs)
	}
	s.must("ca", "issue", "client", "--name", "reader", "--out", "reader")
	s.refused([]string{"ctl", "--endpoints", s.endpoint(0), "--cacert", "reader/ca.pem", "--cert", "reader/cert.pem", "--key", "reader/key.pem",
		"snapshot", "save", s.path("no.db")}, "permission denied")
	check(t, s.members[0].stop())
	record := s.must("debug", "audit", "--data-dir", s.path("d0"))
	var outcomes []string
	for line := range strings.Lines(record) {
		var e struct{ Action, Outcome string }
		check(t, json.Unmarshal([]byte(line), &e))
		if e.Action == "snapshot" {
			outcomes = append(outcomes, e.Outcome)
		}
	}
	if !slices.Equal(outcomes, []string{"asked", "permission denied"}) {
		t.Errorf("snapshots in the audit record: %q", outcomes)
	}
}

package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// dialAs logs in as a user whose password is the user's name.
func dialAs(c *fixture.TestCluster, user string) *clientv3.Client {
	c.T.Helper()
	config := c.Config(c.Endpoints())
	config.Username, config.Password, config.DialTimeout = user, user, testkit.Patience
	return c.Connect(config)
}

// startRestored starts the real etcd on a snapshot.
func startRestored(t *testing.T, file string) *fixture.TestCluster {
	t.Helper()
	c := fixture.WithClients(t, clustertest.New(t, clustertest.Etcd, 1))
	c.CA = nil
	testkit.Check(t, os.Mkdir(c.Members[0].DataDir, 0o700))
	c.PlaceSnapshot(0, file)
	startEtcd(c)
	return c
}

// TestEtcdRestoresExportedSnapshot moves a store into the real etcd, with etcd's own tools, and looks for differences.
func TestEtcdRestoresExportedSnapshot(t *testing.T) {
	t.Parallel()
	keys := sample.Pick(1_500, 30_000)
	from := fixture.WithClients(t, clustertest.New(t, clustertest.Etcd, 1))
	from.CA = nil
	from.Start()
	compacted := fillForEtcd(t, dialAs(from, ""), keys)

	dir := t.TempDir()
	file, again := filepath.Join(dir, "etcdctl.db"), filepath.Join(dir, "holdfast.db")
	fixture.Run(t, clustertest.EtcdProgram(t, "etcdctl"), "--endpoints", from.Members[0].URL(clustertest.Client), "--dial-timeout=1m", "--user", "root:root", "snapshot", "save", file)
	from.Must("ctl", "--endpoints", from.Members[0].URL(clustertest.Client), "--dial-timeout=1m", "--user", "root:root", "snapshot", "save", again)
	a := dialAs(from, "root")
	now, err := a.Get(t.Context(), "\x00", clientv3.WithFromKey(), clientv3.WithCountOnly())
	testkit.Check(t, err)
	for _, f := range []string{file, again} {
		var status struct {
			Revision, TotalKey int64
			Version            string
		}
		testkit.Check(t, json.Unmarshal([]byte(fixture.Run(t, clustertest.EtcdProgram(t, "etcdutl"), "snapshot", "status", f, "-w", "json")), &status))
		if status.Revision != now.Header.Revision || status.TotalKey != now.Count || status.Version != "3.6.0" {
			t.Errorf("status of %s: %+v, want revision %d and %d keys", f, status, now.Header.Revision, now.Count)
		}
	}
	if table := fixture.Run(t, clustertest.EtcdProgram(t, "etcdutl"), "snapshot", "status", file, "-w", "table"); !strings.Contains(table, fmt.Sprint(now.Header.Revision)) {
		t.Errorf("status as a table:\n%s", table)
	}

	to := startRestored(t, file)
	b := dialAs(to, "root")
	compareStores(t, a, b, compacted)
	compareUsers(t, a, b)
	put, err := b.Put(t.Context(), "new", "value")
	testkit.Check(t, err)
	if put.Header.Revision != now.Header.Revision+1 {
		t.Errorf("the first write has revision %d, the last one before it had %d", put.Header.Revision, now.Header.Revision)
	}
	_, err = b.Compact(t.Context(), put.Header.Revision)
	testkit.Check(t, err)
	_, err = b.Delete(t.Context(), "/", clientv3.WithPrefix())
	testkit.Check(t, err)
}

// fillForEtcd writes keys with history before and after a compaction, whose revision it returns, leases, users and roles.
func fillForEtcd(t *testing.T, c *clientv3.Client, keys int) (compacted int64) {
	t.Helper()
	ctx := t.Context()
	lease, err := c.Grant(ctx, 3600)
	testkit.Check(t, err)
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
			testkit.Check(t, err)
			revision = resp.Header.Revision
		}
		return revision
	}
	write(keys, "first")
	compacted = write(keys/3, "second")
	_, err = c.Delete(ctx, "/registry/1", clientv3.WithPrefix())
	testkit.Check(t, err)
	_, err = c.Compact(ctx, compacted)
	testkit.Check(t, err)
	write(keys/5, "third")
	_, err = c.Put(ctx, "large", strings.Repeat("x", 1<<20))
	testkit.Check(t, err)
	gone, err := c.Put(ctx, "gone", "")
	testkit.Check(t, err)
	_, err = c.Delete(ctx, "gone")
	testkit.Check(t, err)
	if gone.Header.Revision <= compacted {
		t.Fatal("nothing was written after the compaction")
	}

	_, err = c.RoleAdd(ctx, "reader")
	testkit.Check(t, err)
	_, err = c.RoleGrantPermission(ctx, "reader", "/registry/", "/registry0", clientv3.PermissionType(clientv3.PermRead))
	testkit.Check(t, err)
	for name, role := range map[string]string{"root": "root", "ann": "reader"} {
		_, err = c.UserAdd(ctx, name, name)
		testkit.Check(t, err)
		_, err = c.UserGrantRole(ctx, name, role)
		testkit.Check(t, err)
	}
	_, err = c.AuthEnable(ctx)
	testkit.Check(t, err)
	return compacted
}

// compareStores compares keys, history and leases of two servers.
func compareStores(t *testing.T, a, b *clientv3.Client, compacted int64) {
	t.Helper()
	ctx := t.Context()
	now, err := a.Get(ctx, "x")
	testkit.Check(t, err)
	for _, revision := range []int64{compacted, compacted + 1, (compacted + now.Header.Revision) / 2, now.Header.Revision} {
		var all [2]*clientv3.GetResponse
		for i, c := range []*clientv3.Client{a, b} {
			all[i], err = c.Get(ctx, "\x00", clientv3.WithFromKey(), clientv3.WithRev(revision))
			testkit.Check(t, err)
		}
		if all[0].Header.Revision != all[1].Header.Revision || len(all[0].Kvs) != len(all[1].Kvs) {
			t.Fatalf("revision %d: want %d keys at revision %d, got %d at %d", revision, len(all[0].Kvs), all[0].Header.Revision, len(all[1].Kvs), all[1].Header.Revision)
		}
		for i, kv := range all[0].Kvs {
			if got := all[1].Kvs[i]; got.String() != kv.String() {
				t.Fatalf("revision %d: want %.200s, got %.200s", revision, kv, got)
			}
		}
	}
	if _, err := b.Get(ctx, "x", clientv3.WithRev(compacted-1)); !errors.Is(err, rpctypes.ErrCompacted) {
		t.Errorf("reading a compacted revision: got %v, want ErrCompacted", err)
	}
	if want, got := eventsSince(t, a, compacted, now.Header.Revision), eventsSince(t, b, compacted, now.Header.Revision); !slices.Equal(want, got) {
		t.Errorf("the events since the compaction differ: want %d, got %d", len(want), len(got))
	}
	leases, err := b.Leases(ctx)
	testkit.Check(t, err)
	wantLeases, err := a.Leases(ctx)
	testkit.Check(t, err)
	if len(leases.Leases) != 1 || leases.Leases[0] != wantLeases.Leases[0] {
		t.Fatalf("want the leases %v, got %v", wantLeases.Leases, leases.Leases)
	}
	var attached [2]int
	for i, c := range []*clientv3.Client{a, b} {
		info, err := c.TimeToLive(ctx, leases.Leases[0].ID, clientv3.WithAttachedKeys())
		testkit.Check(t, err)
		attached[i] = len(info.Keys)
		if info.GrantedTTL != 3600 || info.TTL < 3000 {
			t.Errorf("got the TTL %d of %d, want at least 3000 of 3600", info.TTL, info.GrantedTTL)
		}
	}
	if attached[0] != attached[1] || attached[0] == 0 {
		t.Errorf("keys of the lease: want %d (not 0), got %d", attached[0], attached[1])
	}
}

// eventsSince watches from a revision on until another.
func eventsSince(t *testing.T, c *clientv3.Client, from, to int64) (events []string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for resp := range c.Watch(ctx, "\x00", clientv3.WithFromKey(), clientv3.WithRev(from)) {
		testkit.Check(t, resp.Err())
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
		testkit.Check(t, err)
		ann, err := c.UserGet(ctx, "ann")
		testkit.Check(t, err)
		roles, err := c.RoleList(ctx)
		testkit.Check(t, err)
		reader, err := c.RoleGet(ctx, "reader")
		testkit.Check(t, err)
		status, err := c.AuthStatus(ctx)
		testkit.Check(t, err)
		seen[i] = fmt.Sprint(users.Users, ann.Roles, roles.Roles, reader.Perm, status.Enabled, status.AuthRevision)

		as, err := clientv3.New(clientv3.Config{Endpoints: c.Endpoints(), Username: "ann", Password: "ann", DialTimeout: 30 * time.Second, Logger: zap.NewNop()})
		testkit.Check(t, err)
		defer as.Close()
		if _, err := as.Get(ctx, "/registry/2"); err != nil {
			t.Errorf("a permitted read failed: %v", err)
		}
		if _, err := as.Put(ctx, "/registry/2", ""); !errors.Is(err, rpctypes.ErrPermissionDenied) {
			t.Errorf("a forbidden write: got %v, want ErrPermissionDenied", err)
		}
	}
	if seen[0] != seen[1] {
		t.Errorf("users and roles: want\n%s\ngot\n%s", seen[0], seen[1])
	}
}

// TestOnlyAdminExportsSnapshotForEtcd: under `holdfast server` the admin gets one, without anything that is Holdfast's own, and other clients
// get none.
func TestOnlyAdminExportsSnapshotForEtcd(t *testing.T) {
	t.Parallel()
	s := fixture.WithClients(t, clustertest.Start(t, clustertest.Server, 1))
	s.Must("ctl", "put", "key", "value")
	s.Must("ctl", "snapshot", "save", s.Path("file.db"))
	restored := dialAs(startRestored(t, s.Path("file.db")), "")
	all, err := restored.Get(t.Context(), "\x00", clientv3.WithFromKey())
	testkit.Check(t, err)
	if len(all.Kvs) != 1 || string(all.Kvs[0].Key) != "key" || string(all.Kvs[0].Value) != "value" {
		t.Errorf("got %v, want only key=value", all.Kvs)
	}
	s.Must("cert", "issue", "client", "--name", "reader", "--out", "reader")
	s.Admin.Refused([]string{"ctl", "--endpoints", s.Members[0].URL(clustertest.Client), "--cacert", "reader/ca.pem", "--cert", "reader/cert.pem", "--key", "reader/key.pem",
		"snapshot", "save", s.Path("no.db")}, "permission denied")
	testkit.Check(t, s.Members[0].Stop())
	record := s.Must("debug", "audit", "--data-dir", s.Admin.DataDir)
	var outcomes []string
	for line := range strings.Lines(record) {
		var e struct{ Action, Outcome string }
		testkit.Check(t, json.Unmarshal([]byte(line), &e))
		if e.Action == "snapshot" {
			outcomes = append(outcomes, e.Outcome)
		}
	}
	if !slices.Equal(outcomes, []string{"asked", "permission denied"}) {
		t.Errorf("snapshots in the audit log: got %q, want one request and one denial", outcomes)
	}
}

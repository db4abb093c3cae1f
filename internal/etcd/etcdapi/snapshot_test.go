package etcdapi

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.etcd.io/bbolt"
	"golang.org/x/crypto/bcrypt"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// etcdFile is a snapshot that bbolt has opened and checked.
type etcdFile struct {
	t     testing.TB
	bytes int
	db    *bbolt.DB
}

func (m *member) maintenance() pb.MaintenanceClient {
	return pb.NewMaintenanceClient(m.client().ActiveConnection())
}

// snapshot reads a snapshot as a client does that trusts nobody.
func (m *member) snapshot() *etcdFile {
	m.t.Helper()
	stream, err := m.maintenance().Snapshot(m.t.Context(), &pb.SnapshotRequest{})
	must(m.t, err)
	var all [][]byte
	total, left := 0, uint64(0)
	for {
		r, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			break
		}
		must(m.t, err)
		if len(all) > 0 && r.RemainingBytes+uint64(len(r.Blob)) != left && left != 0 {
			m.t.Fatalf("message %d: %d bytes, %d left after %d", len(all), len(r.Blob), r.RemainingBytes, left)
		}
		if r.Version != "3.7.0" || r.RemainingBytes > 0 && len(r.Blob) != 32<<10 {
			m.t.Fatalf("message %d: version %q, %d bytes, %d left", len(all), r.Version, len(r.Blob), r.RemainingBytes)
		}
		all, total, left = append(all, r.Blob), total+len(r.Blob), r.RemainingBytes
	}
	digest := all[len(all)-1]
	file := bytes.Join(all[:len(all)-1], nil)
	if sum := sha256.Sum256(file); left != 0 || total%512 != sha256.Size || !bytes.Equal(sum[:], digest) {
		m.t.Fatalf("%d bytes, %d left, the digest is %x", total, left, digest)
	}
	return openFile(m.t, file)
}

func openFile(t testing.TB, file []byte) *etcdFile {
	t.Helper()
	path := filepath.Join(t.TempDir(), "db")
	must(t, os.WriteFile(path, file, 0o600))
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{ReadOnly: true})
	must(t, err)
	t.Cleanup(func() { must(t, db.Close()) })
	must(t, db.View(func(tx *bbolt.Tx) error {
		for err := range tx.Check() {
			t.Error(err)
		}
		return nil
	}))
	return &etcdFile{t: t, bytes: len(file), db: db}
}

// rows returns a bucket.
func (f *etcdFile) rows(bucket string) map[string][]byte {
	f.t.Helper()
	rows := map[string][]byte{}
	must(f.t, f.db.View(func(tx *bbolt.Tx) error {
		return tx.Bucket([]byte(bucket)).ForEach(func(k, v []byte) error {
			rows[string(k)] = bytes.Clone(v)
			return nil
		})
	}))
	return rows
}

// at returns the keys as of a revision, put together from the changes as etcd does it.
func (f *etcdFile) at(revision int64) map[string]*mvccpb.KeyValue {
	f.t.Helper()
	now := map[string]*mvccpb.KeyValue{}
	rows := f.rows("key")
	for _, k := range slices.Sorted(maps.Keys(rows)) {
		main, sub := int64(binary.BigEndian.Uint64([]byte(k))), int64(binary.BigEndian.Uint64([]byte(k[9:])))
		kv := &mvccpb.KeyValue{}
		must(f.t, proto.Unmarshal(rows[k], kv))
		deleted := len(k) == 18 && k[17] == 't'
		if k[8] != '_' || len(k) != 17 && !deleted || sub < 0 || deleted == (kv.ModRevision == main) || len(kv.Key) == 0 {
			f.t.Fatalf("row %x: %v", k, kv)
		}
		switch {
		case main > revision:
		case deleted:
			delete(now, string(kv.Key))
		default:
			now[string(kv.Key)] = kv
		}
	}
	return now
}

// compare checks the keys of the file against what a client reads, at every revision that can be read.
func (f *etcdFile) compare(c *clientv3.Client, compacted int64) {
	f.t.Helper()
	newest, err := c.Get(f.t.Context(), "\x00", clientv3.WithFromKey())
	must(f.t, err)
	for revision := max(compacted, 1); revision <= newest.Header.Revision; revision += max(1, (newest.Header.Revision-compacted)/50) {
		want, err := c.Get(f.t.Context(), "\x00", clientv3.WithFromKey(), clientv3.WithRev(revision))
		must(f.t, err)
		got := f.at(revision)
		if len(got) != len(want.Kvs) {
			f.t.Fatalf("revision %d: %d keys, want %d", revision, len(got), len(want.Kvs))
		}
		for _, kv := range want.Kvs {
			if !proto.Equal(got[string(kv.Key)], kv) {
				f.t.Fatalf("revision %d: %v, want %v", revision, got[string(kv.Key)], kv)
			}
		}
	}
}

// TestSnapshot looks at every bucket.
func TestSnapshot(t *testing.T) {
	m := startMember(t, memberOptions{})
	c, ctx := m.client(), short(t)
	empty := m.snapshot()
	if rows := empty.rows("key"); len(rows) != 0 || empty.bytes == 0 {
		t.Errorf("an empty store: %d bytes, %d rows", empty.bytes, len(rows))
	}
	for _, id := range []clientv3.LeaseID{7, 1 << 62, -5} {
		_, err := pb.NewLeaseClient(c.ActiveConnection()).LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: int64(id), TTL: 1000})
		must(t, err)
	}
	for i := range 5 {
		_, err := c.Put(ctx, "a", strings.Repeat("v", i*3000), clientv3.WithLease(7))
		must(t, err)
	}
	_, err := c.Txn(ctx).Then(clientv3.OpPut("b", "1"), clientv3.OpPut("c", "2"), clientv3.OpPut("d", "")).Commit()
	must(t, err)
	gone, err := c.Delete(ctx, "c")
	must(t, err)
	_, err = c.Compact(ctx, gone.Header.Revision)
	must(t, err)
	_, err = c.Delete(ctx, "b")
	must(t, err)
	_, err = c.Put(ctx, "b", "again")
	must(t, err)
	_, err = c.RoleAdd(ctx, "reader")
	must(t, err)
	_, err = c.RoleGrantPermission(ctx, "reader", "a", "b", clientv3.PermissionType(clientv3.PermRead))
	must(t, err)
	_, err = c.RoleGrantPermission(ctx, "reader", "x", "\x00", clientv3.PermissionType(clientv3.PermReadWrite))
	must(t, err)
	_, err = c.UserAdd(ctx, "ann", "secret")
	must(t, err)
	_, err = c.UserAddWithOptions(ctx, "bob", "", &clientv3.UserAddOptions{NoPassword: true})
	must(t, err)
	_, err = c.UserGrantRole(ctx, "ann", "reader")
	must(t, err)
	_, err = m.maintenance().Alarm(ctx, &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: testMember, Alarm: pb.AlarmType_NOSPACE})
	must(t, err)

	f := m.snapshot()
	f.compare(c, gone.Header.Revision)
	tombstone := appendRevision(nil, gone.Header.Revision, 0, true)
	if kv := f.rows("key")[string(tombstone)]; !bytes.Equal(kv, []byte("\x0a\x01c")) {
		t.Errorf("the deletion at the compact revision: %x", kv)
	}
	at := string(appendRevision(nil, gone.Header.Revision, 0, false))
	meta := f.rows("meta")
	if string(meta["finishedCompactRev"]) != at || string(meta["scheduledCompactRev"]) != at || string(meta["storageVersion"]) != "3.6.0" ||
		len(meta["consistent_index"]) != 8 || binary.BigEndian.Uint64(meta["term"]) != 2 || string(meta["confState"]) != `{"voters":[2748],"auto_leave":false}` {
		t.Errorf("meta: %q", meta)
	}
	leases := f.rows("lease")
	if len(leases) != 3 || string(leases["\x00\x00\x00\x00\x00\x00\x00\x07"]) != "\x08\x07\x10\xe8\x07" || leases["\xff\xff\xff\xff\xff\xff\xff\xfb"] == nil {
		t.Errorf("leases: %x", leases)
	}
	ann, bob, reader := &authpb.User{}, &authpb.User{}, &authpb.Role{}
	users := f.rows("authUsers")
	must(t, errors.Join(proto.Unmarshal(users["ann"], ann), proto.Unmarshal(users["bob"], bob), proto.Unmarshal(f.rows("authRoles")["reader"], reader)))
	if err := bcrypt.CompareHashAndPassword(ann.Password, []byte("secret")); err != nil || !slices.Equal(ann.Roles, []string{"reader"}) || ann.Options.NoPassword {
		t.Errorf("ann: %v %v", ann, err)
	}
	if len(bob.Password) != 0 || !bob.Options.NoPassword || len(users) != 2 {
		t.Errorf("bob: %v", bob)
	}
	if p := reader.KeyPermission; len(p) != 2 || string(p[0].RangeEnd) != "b" || p[0].PermType != authpb.Permission_READ || string(p[1].RangeEnd) != "\x00" {
		t.Errorf("reader: %v", reader)
	}
	auth := f.rows("auth")
	if auth["authEnabled"][0] != 0 || binary.BigEndian.Uint64(auth["authRevision"]) < 5 {
		t.Errorf("auth: %x", auth)
	}
	if got := string(f.rows("members")["abc"]); got != `{"id":2748,"peerURLs":["http://127.0.0.1:2380"],"name":"m1","clientURLs":["http://127.0.0.1:2379"]}` {
		t.Errorf("member: %s", got)
	}
	alarm := &pb.AlarmMember{}
	for k := range f.rows("alarm") {
		must(t, proto.Unmarshal([]byte(k), alarm))
	}
	if alarm.MemberID != testMember || alarm.Alarm != pb.AlarmType_NOSPACE || len(f.rows("cluster")) != 0 {
		t.Errorf("alarm: %v", alarm)
	}
}

// TestSnapshotOfManyStates compares files of random stores with what clients read.
func TestSnapshotOfManyStates(t *testing.T) {
	for seed := range uint64(12) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			m := startMember(t, memberOptions{})
			r, c := rand.New(rand.NewPCG(seed, 8)), m.client()
			compacted := int64(0)
			for range 30 + r.IntN(300) {
				key := fmt.Sprint("/registry/", r.IntN(1+r.IntN(200)))
				switch n := r.IntN(40); {
				case n < 3:
					_, err := c.Delete(t.Context(), key, clientv3.WithPrefix())
					must(t, err)
				case n == 3:
					now, err := c.Get(t.Context(), "a")
					must(t, err)
					if rev := now.Header.Revision - int64(r.IntN(3)); rev > compacted {
						_, err := c.Compact(t.Context(), rev)
						must(t, err)
						compacted = rev
					}
				default:
					_, err := c.Put(t.Context(), key, strings.Repeat("v", r.IntN(1<<r.IntN(17))))
					must(t, err)
				}
			}
			m.snapshot().compare(c, compacted)
		})
	}
}

// TestLargeSnapshot has 100,000 keys, and branches over branches.
func TestLargeSnapshot(t *testing.T) {
	testkit.Slow(t)
	m := startMember(t, memberOptions{})
	c, ctx := m.client(), t.Context()
	const keys, each = 100_000, 100
	for i := 0; i < keys; i += each {
		var ops []clientv3.Op
		for j := range each {
			ops = append(ops, clientv3.OpPut(fmt.Sprintf("/registry/%06d", (i+j)*7919%keys), "value"))
		}
		_, err := c.Txn(ctx).Then(ops...).Commit()
		must(t, err)
	}
	rev, err := c.Put(ctx, "last", "")
	must(t, err)
	_, err = c.Compact(ctx, rev.Header.Revision)
	must(t, err)
	if n := len(m.snapshot().at(rev.Header.Revision)); n != keys+1 {
		t.Errorf("%d keys", n)
	}
}

// TestSnapshotRights: whoever may read all, and nobody else; asking is recorded before anything is read.
func TestSnapshotRights(t *testing.T) {
	var record events
	m := startMember(t, memberOptions{core: func(o *core.Options) { o.Audit = &record }})
	conn, ctx := m.maintenance(), short(t)
	ask := func() error {
		stream, err := conn.Snapshot(ctx, &pb.SnapshotRequest{})
		must(t, err)
		_, err = stream.Recv()
		return err
	}
	must(t, ask())
	if got := record.list(); !slices.Equal(got, []string{"snapshot asked"}) {
		t.Errorf("audit record: %q", got)
	}
	record.fail.Lock()
	record.broken = true
	record.fail.Unlock()
	if err := ask(); status.Code(err) != codes.Unavailable {
		t.Errorf("without an audit record: %v", err)
	}
	record.fail.Lock()
	record.broken = false
	record.fail.Unlock()
	open := *m.who.Load()
	for _, who := range []policy.Principal{{}, policy.NewHolder("client", policy.Certificate{Issuer: "i", Serial: "1"}, policy.RoleClient, false)} {
		m.who.Store(&who)
		if err := ask(); !errors.Is(rpctypes.Error(err), rpctypes.ErrPermissionDenied) {
			t.Errorf("%v: %v", who, err)
		}
	}
	m.who.Store(&open)
	c := m.client()
	_, err := c.UserAdd(ctx, "root", "root")
	must(t, err)
	_, err = c.UserGrantRole(ctx, "root", "root")
	must(t, err)
	_, err = c.AuthEnable(ctx)
	must(t, err)
	if err := ask(); !errors.Is(rpctypes.Error(err), rpctypes.ErrUserEmpty) {
		t.Errorf("nobody, with users on: %v", err)
	}
	root := m.client(func(c *clientv3.Config) { c.Username, c.Password = "root", "root" })
	file, err := root.Snapshot(ctx)
	must(t, err)
	if n, err := io.Copy(io.Discard, file); err != nil || n%512 != sha256.Size {
		t.Errorf("root: %d bytes, %v", n, err)
	}
}

// events is an audit record in memory.
type events struct {
	fail   sync.Mutex
	broken bool
	lines  []string
}

func (e *events) Commit(a audit.Event) error {
	e.fail.Lock()
	defer e.fail.Unlock()
	if e.broken {
		return errors.New("the disk is full")
	}
	e.lines = append(e.lines, a.Action+" "+a.Outcome)
	return nil
}
func (e *events) Note(audit.Event) {}
func (e *events) Err() error       { return nil }

func (e *events) list() []string {
	e.fail.Lock()
	defer e.fail.Unlock()
	return slices.Clone(e.lines)
}

// idleReaders starts as many snapshots as there may be at a time, and reads the first message of each.
func idleReaders(ctx context.Context, t *testing.T, patience time.Duration) (*member, []pb.Maintenance_SnapshotClient) {
	m := startMember(t, memberOptions{api: func(o *Options) { o.SnapshotStallTimeout = patience }})
	c, conn := m.client(), m.maintenance()
	for i := range 20 { // more than a connection takes without a reader
		_, err := c.Put(t.Context(), fmt.Sprint(i), strings.Repeat("v", 1<<20))
		must(t, err)
	}
	idle := make([]pb.Maintenance_SnapshotClient, 4)
	for i := range idle {
		var err error
		idle[i], err = conn.Snapshot(ctx, &pb.SnapshotRequest{})
		must(t, err)
		_, err = idle[i].Recv()
		must(t, err)
	}
	return m, idle
}

// TestSnapshotReadersThatLeave: one reader too many waits, and who goes leaves nothing behind.
func TestSnapshotReadersThatLeave(t *testing.T) {
	ctx, leave := context.WithCancel(t.Context())
	m, _ := idleReaders(ctx, t, 0)
	soon, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	stream, err := m.maintenance().Snapshot(soon, &pb.SnapshotRequest{})
	must(t, err)
	if _, err := stream.Recv(); status.Code(err) != codes.DeadlineExceeded {
		t.Errorf("one reader more: %v", err)
	}
	leave()
	m.snapshot()
}

// TestSnapshotReadersThatSleep: they are cut, and learn it when they wake up.
func TestSnapshotReadersThatSleep(t *testing.T) {
	m, idle := idleReaders(t.Context(), t, 300*time.Millisecond)
	m.snapshot() // there is room again
	for _, stream := range idle {
		var err error
		for err == nil {
			_, err = stream.Recv()
		}
		if status.Code(err) != codes.Unavailable {
			t.Errorf("a reader that has slept: %v", err)
		}
	}
}

// TestSnapshotOverJSON: the gateway's stream holds the same file.
func TestSnapshotOverJSON(t *testing.T) {
	m := startMember(t, memberOptions{})
	_, err := m.client().Put(t.Context(), "k", strings.Repeat("v", 100_000))
	must(t, err)
	code, body := m.post("/v3/maintenance/snapshot", `{}`)
	if code != 200 {
		t.Fatalf("%d %.200s", code, body)
	}
	var file []byte
	lines := strings.Split(strings.TrimSpace(body), "\n")
	for i, line := range lines {
		var r struct {
			Result struct{ Blob, Version string }
		}
		must(t, json.Unmarshal([]byte(line), &r))
		blob, err := base64.StdEncoding.DecodeString(r.Result.Blob)
		must(t, err)
		if i < len(lines)-1 {
			file = append(file, blob...)
		} else if sum := sha256.Sum256(file); cmp.Or(r.Result.Version, "") != "3.7.0" || !bytes.Equal(sum[:], blob) {
			t.Errorf("the last message: %s", line)
		}
	}
	openFile(t, file).compare(m.client(), 0)
}

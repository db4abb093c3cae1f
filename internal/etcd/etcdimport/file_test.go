package etcdimport

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	bolt "go.etcd.io/bbolt"
	"go.etcd.io/etcd/api/v3/authpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// database is what a test's etcd has kept: rows by bucket.
type database map[string][][2][]byte

func revision(main, sub uint64, mark string) []byte {
	b := append(binary.BigEndian.AppendUint64(nil, main), '_')
	return append(binary.BigEndian.AppendUint64(b, sub), mark...)
}

func number64(n uint64) []byte { return binary.BigEndian.AppendUint64(nil, n) }

func (d database) set(bucket string, key, value []byte) {
	d[bucket] = append(d[bucket], [2][]byte{key, value})
}

func (d database) put(rev, sub, create, version int64, key, value string, lease int64) {
	kv := &mvccpb.KeyValue{Key: []byte(key), Value: []byte(value), CreateRevision: create, ModRevision: rev, Version: version, Lease: lease}
	b, err := proto.Marshal(kv)
	if err != nil {
		panic(err)
	}
	d.set("key", revision(uint64(rev), uint64(sub), ""), b)
}

func (d database) gone(rev, sub int64, key string) {
	b, err := proto.Marshal(&mvccpb.KeyValue{Key: []byte(key)})
	if err != nil {
		panic(err)
	}
	d.set("key", revision(uint64(rev), uint64(sub), "t"), b)
}

func leaseRow(id, ttl, remaining int64) []byte {
	var b []byte
	for i, v := range []int64{id, ttl, remaining} {
		b = protowire.AppendVarint(protowire.AppendTag(b, protowire.Number(i+1), protowire.VarintType), uint64(v))
	}
	return b
}

// write makes a file as etcd leaves it.
func (d database) write(t testing.TB, name string) string {
	t.Helper()
	check(t, os.MkdirAll(filepath.Dir(name), 0o700))
	db, err := bolt.Open(name, 0o600, &bolt.Options{NoSync: true})
	check(t, err)
	check(t, db.Update(func(tx *bolt.Tx) error {
		for bucket, rows := range d {
			b, err := tx.CreateBucketIfNotExists([]byte(bucket))
			if err != nil {
				return err
			}
			for _, r := range rows {
				if err := b.Put(r[0], r[1]); err != nil {
					return err
				}
			}
		}
		return nil
	}))
	check(t, db.Close())
	return name
}

// sample has a compaction, leases, users and a history.
func sample() database {
	d := database{"key": nil, "meta": nil, "lease": nil}
	d.set("meta", []byte("finishedCompactRev"), revision(6, 0, ""))
	d.set("meta", []byte("consistent_index"), number64(40))
	d.put(3, 0, 2, 2, "a", "old", 0)
	d.put(5, 1, 5, 1, "b", "leased", 7)
	d.put(7, 0, 2, 3, "a", "new", 0)
	d.put(7, 1, 7, 1, "c", "", 0)
	d.gone(8, 0, "c")
	d.set("lease", number64(7), leaseRow(7, 600, 30))
	d.set("auth", []byte("authEnabled"), []byte{1})
	d.set("auth", []byte("authRevision"), number64(9))
	for _, u := range []*authpb.User{
		{Name: []byte("root"), Password: []byte("$2a$hash"), Roles: []string{"root"}},
		{Name: []byte("app"), Options: &authpb.UserAddOptions{NoPassword: true}, Roles: []string{"x", "reader"}},
	} {
		b, _ := proto.Marshal(u)
		d.set("authUsers", u.Name, b)
	}
	r, _ := proto.Marshal(&authpb.Role{Name: []byte("reader"), KeyPermission: []*authpb.Permission{
		{PermType: authpb.Permission_READWRITE, Key: []byte("k"), RangeEnd: []byte{0}}, {PermType: authpb.Permission_READ, Key: []byte("b")},
	}})
	d.set("authRoles", []byte("reader"), r)
	return d
}

// fresh is the state of a member that has just been made.
func fresh(t testing.TB) *storage.Engine {
	t.Helper()
	e, err := storage.Open(storage.Options{FS: vfs.NewMem(), Dir: "data", Split: mvcc.Split, OnFatal: func(err error) { t.Error(err) }})
	check(t, err)
	t.Cleanup(func() { check(t, e.Close()) })
	check(t, state.Bootstrap(e, 1, []state.Member{{ID: 1, PeerURLs: []string{"http://a"}}}, state.MaxLevel, false))
	return e
}

func load(t testing.TB, name string, e *storage.Engine) (*Imported, error) {
	t.Helper()
	db, err := Open(name, "")
	if err != nil {
		return nil, err
	}
	defer func() { check(t, db.Close()) }()
	return db.Load(t.Context(), e, func(int64) {})
}

// TestLoad reads every part of a file, with and without the digest of `etcdctl snapshot save`.
func TestLoad(t *testing.T) {
	t.Parallel()
	for _, digest := range []bool{false, true} {
		name := sample().write(t, filepath.Join(t.TempDir(), "s.db"))
		if digest {
			b, err := os.ReadFile(name)
			check(t, err)
			sum := sha256.Sum256(b)
			check(t, os.WriteFile(name, append(b, sum[:]...), 0o400))
		}
		before, err := os.ReadFile(name)
		check(t, err)
		e := fresh(t)
		got, err := load(t, name, e)
		check(t, err)
		if want := (Imported{Revision: 8, Compacted: 6, Keys: 2, Bytes: got.Bytes, Leases: 1, Users: 2, Roles: 1, Authentication: true}); *got != want {
			t.Errorf("%+v, want %+v", *got, want)
		}
		if after, err := os.ReadFile(name); err != nil || string(after) != string(before) {
			t.Errorf("the source has changed (%v)", err)
		}
		m, err := state.Open(e, state.Options{})
		check(t, err)
		compareSample(t, m)
		check(t, m.Close())
	}
}

func compareSample(t *testing.T, m *state.Machine) {
	t.Helper()
	space := m.Space(mvcc.SpaceEtcd)
	page, err := space.Read(m.Engine(), mvcc.Query{})
	check(t, err)
	var text []string
	for _, kv := range page.KVs {
		text = append(text, fmt.Sprintf("%s=%s %d %d %d %d", kv.Key, kv.Value, kv.CreateRevision, kv.ModRevision, kv.Version, kv.Lease))
	}
	if got := strings.Join(text, ", "); got != "a=new 2 7 3 0, b=leased 5 5 1 7" {
		t.Errorf("keys: %s", got)
	}
	events, _, err := space.Events(m.Engine(), storage.Span{}, 6, 8, 0, 0)
	if err != nil || len(events) != 2 || len(events[0].Events) != 2 || events[1].Events[0].Type != mvcc.EventDelete {
		t.Errorf("events: %+v %v", events, err)
	}
	leases, err := space.Leases(m.Engine(), 0, 0)
	if err != nil || len(leases) != 1 || leases[0] != (mvcc.Lease{ID: 7, TTL: 600, Remaining: 30}) {
		t.Errorf("leases: %+v %v", leases, err)
	}
	auth := m.Auth()
	root, _ := auth.User("root")
	app, _ := auth.User("app")
	if !auth.Enabled() || auth.Revision() != 9 || string(root.PasswordHash()) != "$2a$hash" || !app.NoPassword || fmt.Sprint(app.Roles) != "[reader x]" {
		t.Errorf("users: %v %d %v %v", auth.Enabled(), auth.Revision(), root.Roles, app.Roles)
	}
	perms, _ := auth.Role("reader")
	text = nil
	for _, p := range perms {
		text = append(text, fmt.Sprintf("%q-%q %v %v", p.Span.Start, p.Span.End, p.Read, p.Write))
	}
	if got := strings.Join(text, ", "); got != `"b"-"b\x00" true false, "k"-"" true true` {
		t.Errorf("permissions: %s", got)
	}
}

// TestRevisions: the newest revision is that of the newest row or of the compaction, whichever is newer; one that was only scheduled
// counts, and what `etcdutl snapshot restore --bump-revision` has left is no key.
func TestRevisions(t *testing.T) {
	t.Parallel()
	d := database{"key": nil}
	d.put(2, 0, 2, 1, "a", "v", 0)
	d.set("key", revision(1000, 0, ""), nil)
	d.set("meta", []byte("scheduledCompactRev"), revision(1000, 0, ""))
	d.put(1001, 0, 2, 2, "a", "w", 0)
	got, err := load(t, d.write(t, filepath.Join(t.TempDir(), "s.db")), fresh(t))
	check(t, err)
	if got.Revision != 1001 || got.Compacted != 1000 || got.Keys != 1 {
		t.Errorf("%+v", got)
	}
	d = database{"key": nil, "meta": nil}
	d.set("meta", []byte("finishedCompactRev"), revision(77, 0, ""))
	got, err = load(t, d.write(t, filepath.Join(t.TempDir(), "s.db")), fresh(t))
	check(t, err)
	if got.Revision != 77 || got.Compacted != 77 || got.Keys != 0 {
		t.Errorf("%+v", got)
	}
}

// TestRefused names what is wrong with a file.
func TestRefused(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	good, err := os.ReadFile(sample().write(t, filepath.Join(dir, "good.db")))
	check(t, err)
	file := func(name string, data []byte) string {
		name = filepath.Join(dir, name)
		check(t, os.WriteFile(name, data, 0o600))
		return name
	}
	holes := sample()
	holes.put(10, 0, 10, 1, "z", "", 0)
	foreign := database{"mine": nil}
	rootless := sample()
	rootless["authUsers"] = rootless["authUsers"][1:]
	bad := sample()
	bad.set("key", []byte("not a revision"), nil)
	check(t, os.MkdirAll(filepath.Join(dir, "v2", "member", "snap"), 0o700))
	check(t, os.MkdirAll(filepath.Join(dir, "empty"), 0o700))
	digest := append(good[:len(good):len(good)], make([]byte, sha256.Size)...)
	for _, c := range []struct {
		name string
		want error
		hint string
	}{
		{filepath.Join(dir, "nothing"), fault.New(fault.NotFound, "no such file or directory"), "does not exist"},
		{file("empty.db", nil), ErrNotEtcd, "too small"},
		{file("text.db", []byte(strings.Repeat("text ", 5000))), ErrNotEtcd, "invalid database"},
		{file("own.backup", []byte("age-encryption.org/v1\n"+strings.Repeat("text ", 5000))), ErrNotEtcd, "holdfast restore"},
		{file("snapshot.db.gz", []byte("\x1f\x8b"+strings.Repeat("text ", 5000))), ErrNotEtcd, "decompress it"},
		{foreign.write(t, filepath.Join(dir, "foreign.db")), ErrNotEtcd, "another program"},
		{file("cut.db", good[:len(good)/8192*4096]), ErrCorrupt, "copy the file again"},
		{file("digest.db", digest), ErrCorrupt, "digest"},
		{filepath.Join(dir, "v2"), ErrOldAPI, "etcdctl migrate"},
		{filepath.Join(dir, "empty"), ErrNotEtcd, "member/snap"},
		{holes.write(t, filepath.Join(dir, "holes.db")), ErrCorrupt, "revision 10.0 follows revision 8.0"},
		{bad.write(t, filepath.Join(dir, "bad.db")), ErrCorrupt, "bucket key"},
		{rootless.write(t, filepath.Join(dir, "rootless.db")), state.ErrRootRoleNotExist, ""},
	} {
		_, err := load(t, c.name, fresh(t))
		var f *fault.Error
		if !errors.Is(err, c.want) || errors.As(err, &f) && !strings.Contains(f.Hint, c.hint) {
			t.Errorf("%s: %v (%+v), want %v with %q", filepath.Base(c.name), err, f, c.want, c.hint)
		}
	}
}

// TestDamagedPages: whatever the pages of a file say, the answer is an error or a state, and the process lives.
func TestDamagedPages(t *testing.T) {
	t.Parallel()
	d := sample()
	for i := range int64(400) {
		d.put(9+i, 0, 9+i, 1, fmt.Sprintf("key%04d", i), strings.Repeat("v", 100), 0)
	}
	name := d.write(t, filepath.Join(t.TempDir(), "s.db"))
	good, err := os.ReadFile(name)
	check(t, err)
	refused := 0
	for at := 2 * 4096; at < len(good); at += 4096 {
		page := append([]byte(nil), good...)
		for i := range 64 { // the header and the first elements of a page
			page[at+16+i] ^= 0xff
		}
		check(t, os.WriteFile(name, page, 0o600))
		if _, err := load(t, name, fresh(t)); err != nil {
			refused++
		}
	}
	if refused < 3 {
		t.Errorf("%d damaged pages were noticed", refused)
	}
}

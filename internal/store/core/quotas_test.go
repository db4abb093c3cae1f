package core

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// limit sets a quota, and runs the scans that are due.
func (m *member) limit(space mvcc.SpaceID, prefix string, bytes int64) {
	m.t.Helper()
	_, err := m.Prefixes.SetQuota(m.ctx, m.system, Quota{space, prefix, bytes})
	must(m.t, err)
	m.measure()
}

func (m *member) measure() {
	m.t.Helper()
	for _, x := range m.meters.all() {
		must(m.t, m.Prefixes.measure(m.ctx, x))
	}
}

func (m *member) compactAll() {
	m.t.Helper()
	_, err := m.Janitor.Compact(m.ctx, m.system, &state.Compact{Space: mvcc.SpaceEtcd, Revision: m.put("other", "")}, false)
	must(m.t, err)
}

func (m *member) tryPut(key string, size int) error {
	_, err := m.Put(m.ctx, m.anon, &state.Put{Space: mvcc.SpaceEtcd, Key: []byte(key), Value: make([]byte, size)})
	return err
}

func TestOnlyAdminsSetQuotasAndNeighborsDoNotSeeThem(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	m.limit(mvcc.SpaceEtcd, "a/", 1000)
	m.limit(mvcc.SpaceEtcd, "b/", 1000)
	m.auth(map[string]storage.Span{"alice": span("a/", "a0")})
	alice := m.login("alice", "pw-alice")
	for _, who := range []policy.Principal{alice, {}} {
		if _, err := m.Prefixes.SetQuota(m.ctx, who, Quota{mvcc.SpaceEtcd, "a/", 0}); err == nil {
			t.Errorf("%v has removed a quota, want a denial", who)
		}
	}
	if list, hidden, err := m.Prefixes.Quotas(m.ctx, alice); err != nil || len(list) != 1 || list[0].Prefix != "a/" || hidden != 1 {
		t.Errorf("got %v and %d hidden quotas (%v), want only the quota of a/, and 1", list, hidden, err)
	}
}

func TestQuotaStopsOnlyItsPrefixUntilThereIsRoom(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	m.put("a/1", strings.Repeat("v", 500))
	m.limit(mvcc.SpaceEtcd, "a/", 1000)
	must(t, m.tryPut("a/2", 200))
	want(t, m.tryPut("a/3", 200), state.ErrNoSpace)
	nested := &state.Txn{Failure: []state.Op{{Put: &state.Put{Key: []byte("a/3"), Value: make([]byte, 200)}}}}
	_, err := m.Txn(m.ctx, m.anon, &state.Txn{Space: mvcc.SpaceEtcd, Success: []state.Op{{Txn: nested}}}, false)
	want(t, err, state.ErrNoSpace)
	must(t, m.tryPut("b/1", 2000))
	m.discover(kvSet("a/1", strings.Repeat("v", 2000)))
	if near := m.Prefixes.NearQuota(); near != 1 || m.Health(m.ctx, HealthAlarms) != nil {
		t.Errorf("%d prefixes are near their quotas and the alarms say %v, want 1 and no alarm", near, m.Health(m.ctx, HealthAlarms))
	}
	m.del("a/1", "a/2")
	want(t, m.tryPut("a/3", 200), state.ErrNoSpace) // the history still counts
	m.compactAll()
	m.measure()
	must(t, m.tryPut("a/3", 200))
	want(t, m.tryPut("a/4", 2000), state.ErrNoSpace)
	m.limit(mvcc.SpaceEtcd, "a/", 0)
	must(t, m.tryPut("a/4", 2000))
}

func TestQuotaAllowsTheReleaseOfAConsulLock(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	const id = "00000000-0000-0000-0000-000000000001"
	m.discover(catalog.Op{Verb: catalog.NodeSet, Node: &catalog.Node{Name: "n", Address: "10.0.0.1"}},
		catalog.Op{Verb: catalog.SessionCreate, Session: &catalog.Session{ID: id, Node: "n"}})
	lock := &catalog.Pair{Key: "a/lock", Session: id}
	m.discover(catalog.Op{Verb: catalog.KVLock, Pair: lock})
	m.limit(mvcc.SpaceConsulKV, "a/", 1)
	for verb, expected := range map[catalog.Verb]error{catalog.KVSet: state.ErrNoSpace, catalog.KVCAS: state.ErrNoSpace, catalog.KVLock: state.ErrNoSpace, catalog.KVUnlock: nil} {
		_, err := m.Discover(m.ctx, m.anon, []catalog.Op{{Verb: verb, Pair: lock}})
		want(t, err, expected)
	}
	m.discover(catalog.Op{Verb: catalog.KVDeleteTree, Pair: &catalog.Pair{Key: "a/"}})

	lock = &catalog.Pair{Key: "b/lock", Session: id, Value: make([]byte, 2*freeRelease)}
	m.discover(catalog.Op{Verb: catalog.KVLock, Pair: lock})
	m.limit(mvcc.SpaceConsulKV, "b/", 1)
	larger := &catalog.Pair{Key: lock.Key, Session: id, Value: make([]byte, 3*freeRelease)}
	_, err := m.Discover(m.ctx, m.anon, []catalog.Op{{Verb: catalog.KVUnlock, Pair: larger}})
	want(t, err, state.ErrNoSpace)
	m.discover(catalog.Op{Verb: catalog.KVUnlock, Pair: lock})
}

func TestConcurrentWritesThroughOneMemberStayWithinAQuota(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	m.limit(mvcc.SpaceEtcd, "a/", 10_000)
	var writing sync.WaitGroup
	for i := range 100 {
		writing.Go(func() { _ = m.tryPut(fmt.Sprint("a/", i), 1000) })
	}
	writing.Wait()
	if x := m.meters.all()[0]; x.used.Load() < 1000 || x.used.Load() > 10_000 || x.pending.Load() != 0 {
		t.Errorf("%d bytes are used and %d pending, want 1,000 to 10,000 and none", x.used.Load(), x.pending.Load())
	}
}

func TestQuotaAppliesToEncryptedWrites(t *testing.T) {
	t.Parallel()
	m := startEncrypting(t, nil)
	m.declare("gcm:key1", "identity")
	for _, key := range []string{sec1, "plain"} {
		m.limit(mvcc.SpaceEtcd, key, 1000)
		must(t, m.tryPut(key, 500))
		want(t, m.tryPut(key, 500), state.ErrNoSpace)
		put := &state.Put{Key: []byte(key), Value: make([]byte, 500)}
		_, err := m.Txn(m.ctx, m.anon, &state.Txn{Space: mvcc.SpaceEtcd, Success: []state.Op{{Put: put}}}, false)
		want(t, err, state.ErrNoSpace)
	}
}

func TestMetersAgreeWithAScan(t *testing.T) {
	t.Parallel()
	m, r := start(t, nil), rand.New(rand.NewPCG(1, 2))
	prefixes := []string{"a", "a/", "a/1", "b/"}
	for step := range 1000 {
		key := fmt.Sprint(prefixes[r.IntN(len(prefixes))], r.IntN(3))
		switch n := r.IntN(20); {
		case n < 10:
			m.put(key, strings.Repeat("v", r.IntN(5000)))
		case n < 13:
			m.discover(kvSet(key, strings.Repeat("v", r.IntN(100))))
		case n < 16:
			m.del(key, key+"z")
		case n < 17:
			m.compactAll()
			m.measure()
		default:
			m.limit(mvcc.SpaceEtcd+mvcc.SpaceID(r.IntN(2)), prefixes[r.IntN(len(prefixes))], r.Int64N(3)<<40)
		}
		list, _, err := m.Prefixes.Quotas(m.ctx, m.system)
		must(t, err)
		for _, q := range list {
			if total, _, err := m.Prefixes.Usage(m.ctx, m.system, q.Space, q.Prefix, 1); err != nil || q.Used != total.Bytes+total.History {
				t.Fatalf("step %d: the meter has %+v, want the result of a scan, %+v (%v)", step, q, total, err)
			}
		}
	}
}

// A member that failed here would exit at every start, instead of replacing its state.
func TestCoreStartsIfTheQuotasAreCorrupt(t *testing.T) {
	t.Parallel()
	fs := vfs.NewMem()
	var reported atomic.Bool
	e, err := storage.Open(storage.Options{FS: fs, Dir: "state", Split: mvcc.Split, CacheBytes: 1, OnCorrupt: func(error) { reported.Store(true) }})
	must(t, err)
	must(t, state.Bootstrap(e, testCluster, []state.Member{{ID: testMember, PeerURLs: []string{"http://a:1"}}}, state.MaxLevel, true))
	machine, err := state.Open(e, state.Options{})
	must(t, err)
	first := start(t, func(o *Options) {
		must(t, closeMachine(o.Machine))
		o.Machine = machine
	})
	first.limit(mvcc.SpaceEtcd, "/app/", 1000)
	must(t, e.Flush())

	names, err := fs.List("state")
	must(t, err)
	for _, name := range names {
		if strings.HasSuffix(name, ".sst") {
			f, err := fs.OpenReadWrite("state/"+name, vfs.WriteCategoryUnspecified)
			must(t, err)
			_, err = f.WriteAt([]byte("corrupt"), 0)
			must(t, errors.Join(err, f.Close()))
		}
	}
	second, err := New(first.opt)
	must(t, err)
	second.Close()
	if !reported.Load() {
		t.Error("the corruption was not reported, so no repair would begin")
	}
}

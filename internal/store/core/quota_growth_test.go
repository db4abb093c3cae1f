package core

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

func keepValue(key string) state.Op {
	return state.Op{Put: &state.Put{Space: mvcc.SpaceEtcd, Key: []byte(key), IgnoreValue: true}}
}

func (m *member) tryTxn(ops ...state.Op) error {
	_, err := m.Txn(m.ctx, m.anon, &state.Txn{Space: mvcc.SpaceEtcd, Success: ops}, false)
	return err
}

func (m *member) tryDiscover(ops ...catalog.Op) error {
	_, err := m.Discover(m.ctx, m.anon, ops)
	return err
}

func TestIgnoreValueCountsTheValuesThatItStoresAgain(t *testing.T) {
	t.Parallel()
	const size, quota = 20_000, 85_000 // Three values are stored, and one more fits.
	for name, setup := range map[string]func(*testing.T) *member{
		"quota of a prefix": func(t *testing.T) *member {
			m := start(t, nil)
			m.limit(mvcc.SpaceEtcd, sec1, quota)
			return m
		},
		"encrypted values": func(t *testing.T) *member {
			m := startEncrypting(t, nil)
			m.declare("gcm:key1", "identity")
			m.limit(mvcc.SpaceEtcd, sec1, quota)
			return m
		},
		"quota of the store": func(t *testing.T) *member {
			return start(t, func(o *Options) {
				o.Limits.QuotaBytes, o.Limits.RequestBytes = quota, size+1000
				o.ClearQuotaAlarm = true
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := setup(t)
			a, b, c := keepValue(sec1+"a"), keepValue(sec1+"b"), keepValue(sec1+"c")
			for _, op := range []state.Op{a, b, c} {
				must(t, m.tryPut(string(op.Put.Key), size))
			}

			want(t, m.tryTxn(a, b), state.ErrNoSpace)
			want(t, m.tryTxn(a, state.Op{Txn: &state.Txn{Failure: []state.Op{b}}}), state.ErrNoSpace)
			want(t, m.tryTxn(keepValue(sec1+"missing")), state.ErrKeyNotFound)

			eitherBranch := &state.Txn{Success: []state.Op{a}, Failure: []state.Op{b}}
			must(t, m.tryTxn(state.Op{Txn: eitherBranch}))
			_, err := m.Put(m.ctx, m.anon, c.Put)
			want(t, err, state.ErrNoSpace)
		})
	}
}

// newSessions creates n sessions, and returns their IDs.
func (m *member) newSessions(n int) (ids []string) {
	m.discover(nodeSet("n", "10.0.0.1"))
	for i := range n {
		id := fmt.Sprintf("00000000-0000-0000-0000-%012d", i)
		m.discover(catalog.Op{Verb: catalog.SessionCreate, Session: &catalog.Session{ID: id, Node: "n"}})
		ids = append(ids, id)
	}
	return ids
}

func lockOp(verb catalog.Verb, key, session string, size int) catalog.Op {
	return catalog.Op{Verb: verb, Pair: &catalog.Pair{Key: key, Session: session, Value: make([]byte, size)}}
}

func TestReleaseCountsBesideAnAcquisition(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	id := m.newSessions(1)[0]
	m.discover(lockOp(catalog.KVLock, "a/lock", id, 10_000))
	m.limit(mvcc.SpaceConsulKV, "a/", 15_000)

	acquire, release := lockOp(catalog.KVLock, "a/lock", id, 0), lockOp(catalog.KVUnlock, "a/lock", id, 10_000)
	want(t, m.tryDiscover(release, acquire, release, acquire), state.ErrNoSpace)

	m.discover(release, kvSet("b/result", "done"))
	if pending := m.meters.all()[0].pending.Load(); pending != 0 {
		t.Errorf("%d bytes are pending after the release, want 0", pending)
	}
}

func TestEndOfASessionStoresItsLocksOnlyOnceMore(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	ids := m.newSessions(2)
	m.limit(mvcc.SpaceConsulKV, "a/", 11_000)
	m.discover(lockOp(catalog.KVLock, "a/lock", ids[0], 10_000))

	m.discover(catalog.Op{Verb: catalog.SessionDestroy, Session: &catalog.Session{ID: ids[0]}})

	want(t, m.tryDiscover(lockOp(catalog.KVLock, "a/lock", ids[1], 0)), state.ErrNoSpace)
	if used := m.meters.all()[0].used.Load(); used <= 20_000 || used > 22_000 {
		t.Errorf("the prefix uses %d bytes, want two versions of 10,000", used)
	}
}

const semaphoreKey = "a/jobs/.lock"

// holderObject returns the value of a semaphore as Consul's client writes it.
func holderObject(sessions ...string) string {
	var fields []string
	for _, id := range sessions {
		fields = append(fields, fmt.Sprintf("%q:true", id))
	}
	return `{"Limit":3,"Holders":{` + strings.Join(fields, ",") + "}}"
}

func holderArray(sessions ...string) string {
	return strings.NewReplacer(":true", "", ":{", ":[", "}}", "]}").Replace(holderObject(sessions...))
}

// holdSemaphore creates a semaphore below a prefix that is above its quota, and returns its index.
func (m *member) holdSemaphore(contenders []string, value string) uint64 {
	for _, id := range contenders {
		m.discover(lockOp(catalog.KVLock, "a/jobs/"+id, id, 0))
	}
	index := m.discover(kvSet(semaphoreKey, value))
	m.limit(mvcc.SpaceConsulKV, "a/", 1)
	return index
}

func swapOp(key string, index uint64, value string) catalog.Op {
	return catalog.Op{Verb: catalog.KVCAS, Pair: &catalog.Pair{Key: key, ModifyIndex: index, Value: []byte(value)}}
}

func TestEveryHolderReleasesASemaphoreAboveAQuota(t *testing.T) {
	t.Parallel()
	for _, list := range []func(...string) string{holderObject, holderArray} {
		m := start(t, nil)
		ids := m.newSessions(3)
		first := m.holdSemaphore(ids, list(ids...))
		index := m.discover(swapOp(semaphoreKey, first, list(ids[1:]...)))

		// The second holder has read the list before the first holder left.
		out, err := m.Discover(m.ctx, m.anon, []catalog.Op{swapOp(semaphoreKey, first, list(ids[0], ids[2]))})
		if err != nil || len(out.Failures) != 1 || out.Failures[0].Kind != catalog.Mismatch {
			t.Fatalf("a release with a stale index returned %+v (%v), want a mismatch", out.Failures, err)
		}

		index = m.discover(swapOp(semaphoreKey, index, list(ids[2])))
		index = m.discover(swapOp(semaphoreKey, index, list()))
		want(t, m.tryDiscover(swapOp(semaphoreKey, index, list(ids[0]))), state.ErrNoSpace)
	}
}

func TestOtherShrinkingWritesStayRefusedAboveAQuota(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	ids := m.newSessions(4)
	holder, other, waiter, noContender := ids[0], ids[1], ids[2], ids[3]
	all := holderObject(holder, other, noContender, "invented")
	plain := m.discover(kvSet("a/jobs/plain", all))
	index := m.holdSemaphore(ids[:3], all+strings.Repeat(" ", 2*largestSemaphore-len(all)))

	for name, op := range map[string]catalog.Op{
		"only less padding":            swapOp(semaphoreKey, index, all),
		"an invented holder leaves":    swapOp(semaphoreKey, index, holderObject(holder, other, noContender)),
		"a holder without entry":       swapOp(semaphoreKey, index, holderObject(holder, other, "invented")),
		"a waiter replaces the holder": swapOp(semaphoreKey, index, holderObject(waiter)),
		"a large list remains":         swapOp(semaphoreKey, index, holderObject()+strings.Repeat(" ", largestSemaphore)),
		"no list remains":              swapOp(semaphoreKey, index, "data"),
		"a future index":               swapOp(semaphoreKey, index+1, holderObject()),
		"a new semaphore":              swapOp("a/more/.lock", 0, holderObject()),
		"another key":                  swapOp("a/jobs/plain", plain, holderObject()),
		"no check-and-set":             kvSet(semaphoreKey, holderObject()),
	} {
		if err := m.tryDiscover(op); !errors.Is(err, state.ErrNoSpace) {
			t.Errorf("%s: got %v, want %v", name, err, state.ErrNoSpace)
		}
	}
	m.discover(swapOp(semaphoreKey, index, holderObject(other)))
}

func FuzzRemovedHolders(f *testing.F) {
	f.Add([]byte(holderObject("a", "b")), []byte(holderObject("b")))
	f.Add([]byte(holderArray("a", "b")), []byte(holderArray()))
	f.Add([]byte("null"), []byte(`{"Holders":1}`))
	f.Fuzz(func(t *testing.T, before, after []byte) {
		fuzztest.Limit(t, len(before)+len(after))
		removed := removedHolders(before, after)
		if len(removed) > 0 && len(removedHolders(after, before)) > 0 {
			t.Error("both directions remove a holder, so releases could go on without end")
		}
		remaining, _ := semaphoreHolders(after)
		for session := range remaining {
			if slices.Contains(removed, session) {
				t.Errorf("%q is removed, but remains", session)
			}
		}
	})
}

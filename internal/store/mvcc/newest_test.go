package mvcc

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"
)

func liveRecord(revision int64, value []byte) record {
	return record{mod: revision, create: 1, version: revision, lease: -revision, sub: 3, live: true, hasValue: true, value: value, valueLen: len(value)}
}

func (c *newestCache) write(key []byte, rec record) {
	var o overlay
	_, hash := o.find(key)
	n := o.insert(key, hash, record{})
	o.push(&o.entries[n], rec)
	c.advance(&o, new(packedDeletions), rec.mod)
}

// TestNewestIsRightOrAbsent fills both generations many times, with values that grow, shrink, and pass the bound.
func TestNewestIsRightOrAbsent(t *testing.T) {
	var c newestCache
	c.setup(1)
	r, model, hits := rand.New(rand.NewPCG(1, 2)), map[string]record{}, 0
	key := func() []byte {
		n := r.IntN(20_000)
		return fmt.Appendf(nil, "%0*d", 1+n%50/49*newestKey, n)
	}
	for revision := int64(2); revision < 100_000; revision++ {
		k, rec := key(), record{mod: revision}
		if r.IntN(10) > 0 {
			rec = liveRecord(revision, bytes.Repeat([]byte{byte(revision)}, r.IntN(newestValue+200)))
		}
		c.write(k, rec)
		model[string(k)] = rec

		k = key()
		withValue := r.IntN(2) == 0
		got, ok := c.get(k, withValue)
		if !ok {
			continue
		}
		hits++
		want := model[string(k)]
		want.own(withValue)
		if fmt.Sprint(got.mod, got.create, got.version, got.lease, got.sub, got.live, got.hasValue, got.valueLen) !=
			fmt.Sprint(want.mod, want.create, want.version, want.lease, want.sub, want.live, want.hasValue, want.valueLen) || !bytes.Equal(got.value, want.value) {
			t.Fatalf("at revision %d: %+v, want %+v", revision, got, want)
		}
		clear(got.value) // it is the caller's
	}
	if held := len(c.young.data) + len(c.old.data) + newestOverhead*(len(c.young.entries)+len(c.old.entries)); hits < 10_000 || held > 2*newestBytes {
		t.Errorf("%d hits, %d bytes", hits, held)
	}
}

// TestNewestRefusesWhatIsOutdated: a batch comes between a reader's seek and its offer.
func TestNewestRefusesWhatIsOutdated(t *testing.T) {
	var c newestCache
	c.setup(5)
	key, read := []byte("k"), liveRecord(5, []byte("old"))
	c.write(key, record{mod: 6})
	c.offer(key, &read, 5)
	if rec, ok := c.get(key, true); ok {
		t.Errorf("a deleted key is back: %+v", rec)
	}
	c.offer([]byte("other"), &read, 6)
	if rec, ok := c.get([]byte("other"), true); !ok || string(rec.value) != "old" {
		t.Errorf("what is current was not taken: %+v", rec)
	}
}

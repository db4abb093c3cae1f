package mvcc

import (
	"fmt"

	"github.com/cespare/xxhash/v2"
)

// Consistency checks that the rows that are equal on all members describe the same state. It detects
// rows that were joined from members whose states have diverged. The zero value is ready to use, and
// its memory does not grow with the number of rows.
type Consistency struct {
	spaces   [SpaceSystem + 1]spaceTotals
	versions versionChain
	buf      []byte
}

// spaceTotals summarizes the rows of a space.
type spaceTotals struct {
	meta   *meta // nil until the meta row arrives
	keys   int64 // rows in the table of live keys
	newest int64 // highest revision of a version

	// Each current version adds the hashes of the rows that it implies, and each such row subtracts
	// its own hash.
	live, attached uint64
}

// Add adds a row of one of the Spaces. Keys must arrive in ascending order, and must have at least
// two bytes.
func (c *Consistency) Add(key, value []byte) error {
	t := &c.spaces[key[0]]
	switch key[1] {
	case tableVersions:
		if err := c.versions.next(copiedRow{key, value}); err != nil {
			return err
		}
		rec := &c.versions.rec
		t.newest = max(t.newest, rec.mod)
		if c.versions.obsolete == neverObsolete {
			c.buf = userKey(appendLeaseID(c.buf[:0], rec.lease), key)
			t.live += xxhash.Sum64(c.buf[8:])
			if rec.lease != 0 {
				t.attached += xxhash.Sum64(c.buf)
			}
		}
	case tableLive:
		t.keys++
		t.live -= xxhash.Sum64(key[2:])
	case tableAttached:
		t.attached -= xxhash.Sum64(key[2:])
	case tableMeta:
		if isMetaKey(key) {
			t.meta = new(meta)
			return t.meta.decode(value)
		}
	}
	return nil
}

// Check returns an error if the rows that were added contradict each other.
func (c *Consistency) Check() error {
	for _, id := range Spaces() {
		t, m := &c.spaces[id], freshMeta()
		if t.meta != nil {
			m = *t.meta
		}
		var what string
		switch {
		case t.live != 0:
			what = "the live keys"
		case t.attached != 0:
			what = "the keys of the leases"
		case t.keys != m.root.count:
			what = "the number of keys"
		case t.newest > m.revision, t.newest < m.revision && m.revision > max(m.compacted, 1):
			what = "the revision"
		default:
			continue
		}
		return fmt.Errorf("mvcc: the versions in space %d contradict %s", id, what)
	}
	return nil
}

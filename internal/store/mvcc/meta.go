package mvcc

import (
	"encoding/binary"

	"holdfast.dev/holdfast/internal/store/storage"
)

const metaVersion = 1

// meta is the only row that is read when a space is opened. The row is identical on every member,
// except for the children and the height of the root.
type meta struct {
	revision  int64
	compacted int64 // -1 if never compacted
	written   int64 // bytes of all versions ever written
	garbage   int64 // written bytes that are obsolete; a compaction frees what was obsolete at its revision
	freed     int64 // obsolete bytes that compactions have freed
	ordinal   int64 // last ordinal used in table x
	root      indexRoot
}

func freshMeta() meta { return meta{revision: 1, compacted: -1} }

// bytes returns the logical size.
func (m *meta) bytes() int64 { return m.written - m.freed }

func appendMetaKey(dst []byte, id SpaceID, which byte) []byte {
	return append(dst, byte(id), tableMeta, which)
}

// isMetaKey reports whether row is the key of a space's meta row.
func isMetaKey(row []byte) bool { return len(row) == 3 && row[1] == tableMeta && row[2] == 'r' }

func (m *meta) append(dst []byte) []byte {
	dst = append(dst, metaVersion)
	for _, v := range [...]int64{m.revision, m.compacted + 1, m.written, m.garbage, m.freed, m.ordinal,
		m.root.count, m.root.children, int64(m.root.height)} {
		dst = binary.AppendUvarint(dst, uint64(v))
	}
	return dst
}

func (m *meta) decode(row []byte) error {
	if len(row) == 0 || row[0] != metaVersion {
		return corrupt(tableMeta, "version")
	}
	row = row[1:]
	var v [9]int64
	for i := range v {
		u, n := binary.Uvarint(row)
		if n <= 0 {
			return corrupt(tableMeta, "short row")
		}
		v[i], row = int64(u), row[n:]
	}
	*m = meta{
		revision: v[0], compacted: v[1] - 1, written: v[2], garbage: v[3], freed: v[4], ordinal: v[5],
		root: indexRoot{count: v[6], children: v[7], height: int(v[8])},
	}
	return nil
}

// readMeta reads the meta row from the iterator's state.
func readMeta(it *storage.Iterator, id SpaceID) (meta, error) {
	it.Scratch = appendMetaKey(it.Scratch[:0], id, 'r')
	m := freshMeta()
	if !it.SeekPrefixGE(it.Scratch) {
		return m, it.Err()
	}
	return m, m.decode(it.Value())
}

// sweepMark records the progress of Sweep, which is local to each member. All rows below cut have
// been removed. Sweep is working toward the compact revision target and has processed the log rows
// from cut through (rev, sub). Before the first of those rows, rev is 0.
type sweepMark struct {
	rev    int64
	sub    uint32
	cut    int64
	target int64
}

func (c sweepMark) append(dst []byte) []byte {
	dst = append(dst, metaVersion)
	dst = binary.AppendUvarint(dst, uint64(c.rev))
	dst = binary.AppendUvarint(dst, uint64(c.sub))
	dst = binary.AppendUvarint(dst, uint64(c.cut))
	return binary.AppendUvarint(dst, uint64(c.target))
}

func (c *sweepMark) decode(row []byte) error {
	if len(row) == 0 || row[0] != metaVersion {
		return corrupt(tableMeta, "sweep version")
	}
	row = row[1:]
	var v [4]uint64
	for i := range v {
		u, n := binary.Uvarint(row)
		if n <= 0 {
			return corrupt(tableMeta, "short sweep row")
		}
		v[i], row = u, row[n:]
	}
	*c = sweepMark{rev: int64(v[0]), sub: uint32(v[1]), cut: int64(v[2]), target: int64(v[3])}
	return nil
}

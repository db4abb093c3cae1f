package mvcc

import (
	"bytes"
	"cmp"
	"encoding/binary"

	"holdfast.dev/holdfast/internal/store/storage"
)

// The counted index is a tree over table k. Each node is keyed by its upper bound and covers the
// keys from the previous node's bound (inclusive) to its own bound (exclusive). The last node of a
// level is unbounded. Level 0 counts rows of k, and level n+1 counts nodes of level n. Every bound
// on a level is also a bound on the level below. The nodes of the top level are the children of the
// root, which is stored in the meta row. A space with few keys has no levels at all.
//
// Because nodes are keyed by their upper bound, one forward seek finds the node that covers a key.
// Index rows are rewritten often, so iterators step over them, and over the rows of k, with
// NextPrefix, which skips the older versions of a row.
const (
	maxLeaf   = 512 // maximum number of keys under a level 0 node
	maxFanout = 256 // maximum number of children of a higher-level node
)

// indexLimits holds maxLeaf and maxFanout, which only tests override.
type indexLimits struct{ leaf, fanout int64 }

// of returns the maximum number of children of a node on the given level.
func (l indexLimits) of(level int) int64 {
	if level == 0 {
		return l.leaf
	}
	return l.fanout
}

// indexRoot is the root of the counted index.
type indexRoot struct {
	count    int64 // live keys
	children int64 // nodes on the top level, or live keys if there are no levels
	height   int   // number of levels
}

// bound is the upper bound of a node. If last is set, the node is unbounded.
type bound struct {
	key  []byte
	last bool
}

// appendNodeKey appends the key of a node's row.
func appendNodeKey(dst []byte, id SpaceID, level int, b bound) []byte {
	dst = append(dst, byte(id), tableIndex, byte(level))
	if b.last {
		return append(dst, 1)
	}
	return append(append(dst, 0), b.key...)
}

// appendAboveKey appends a key that sorts after the node whose bound is key and before every
// greater bound.
func appendAboveKey(dst []byte, id SpaceID, level int, key []byte) []byte {
	return append(append(append(dst, byte(id), tableIndex, byte(level), 0), key...), 0)
}

// node is a row of the index.
type node struct {
	upper    bound
	count    int64 // live keys under this node
	children int64 // direct children of this node
}

func (n *node) appendValue(dst []byte) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(dst, uint64(n.count)), uint64(n.children))
}

// above reports whether key < b.
func (b bound) above(key []byte) bool { return b.last || bytes.Compare(key, b.key) < 0 }

// decode reads a node row. n.upper.key aliases row.
func (n *node) decode(row, value []byte) error {
	if len(row) < 4 {
		return corrupt(tableIndex, "short key")
	}
	n.upper = bound{key: row[4:], last: row[3] == 1}
	count, i := binary.Uvarint(value)
	if i <= 0 {
		return corrupt(tableIndex, "count")
	}
	children, j := binary.Uvarint(value[i:])
	if j <= 0 {
		return corrupt(tableIndex, "children")
	}
	n.count, n.children = int64(count), int64(children)
	return nil
}

// indexReader counts live keys in an iterator's state. The iterator must be able to move over the
// whole space.
type indexReader struct {
	id   SpaceID
	it   *storage.Iterator
	root indexRoot
	buf  []byte
	low  []byte
}

// count returns the number of live keys in span.
func (x *indexReader) count(span storage.Span) (int64, error) {
	if span.Empty() || x.root.count == 0 {
		return 0, nil
	}
	end := x.root.count
	if span.End != nil {
		var err error
		if end, err = x.rank(span.End); err != nil {
			return 0, err
		}
	}
	if len(span.Start) == 0 {
		return end, nil
	}
	start, err := x.rank(span.Start)
	return end - start, err
}

// rank returns the number of live keys below key.
func (x *indexReader) rank(key []byte) (int64, error) {
	total, lower, has := int64(0), x.low[:0], false
	for level := x.root.height - 1; level >= 0; level-- {
		ok := x.seekNode(level, lower, has)
		for {
			if !ok || !x.onLevel(level) {
				return 0, x.missingNodeError()
			}
			var n node
			if err := n.decode(x.it.Key(), x.it.Value()); err != nil {
				return 0, err
			}
			if n.upper.above(key) {
				break
			}
			total += n.count
			lower, has = append(lower[:0], n.upper.key...), true
			ok = x.it.NextPrefix()
		}
	}
	x.low = lower
	x.buf = appendLiveKey(x.buf[:0], x.id, lower)
	x.it.BeginWalk()
	for ok := x.it.SeekGE(x.buf); ok; ok = x.it.NextPrefix() {
		row := x.it.Key()
		if !inTable(row, x.id, tableLive) || bytes.Compare(row[2:], key) >= 0 {
			break
		}
		total++
	}
	x.it.Walked(x.buf, tableSpan(x.id, tableLive).End)
	return total, x.it.Err()
}

// seekNode moves to the first node on the level whose bound is above lower, or to the level's first
// node if has is false.
func (x *indexReader) seekNode(level int, lower []byte, has bool) bool {
	if has {
		x.buf = appendAboveKey(x.buf[:0], x.id, level, lower)
	} else {
		x.buf = append(x.buf[:0], byte(x.id), tableIndex, byte(level))
	}
	return x.it.SeekGE(x.buf)
}

func (x *indexReader) onLevel(level int) bool {
	row := x.it.Key()
	return inTable(row, x.id, tableIndex) && len(row) > 3 && int(row[2]) == level
}

// missingNodeError returns the iterator's error or, if there is none, a corruption error for a
// missing node.
func (x *indexReader) missingNodeError() error {
	if err := x.it.Err(); err != nil {
		return err
	}
	return corrupt(tableIndex, "node missing")
}

// lowerBound returns the bound of the node that precedes the node with bound upper on the given
// level. If that node is the first, has is false. The result is newly allocated.
func (x *indexReader) lowerBound(level int, upper bound) (lower []byte, has bool, err error) {
	for l := x.root.height - 1; l >= level; l-- {
		ok := x.seekNode(l, lower, has)
		for {
			if !ok || !x.onLevel(l) {
				return nil, false, x.missingNodeError()
			}
			var n node
			if err := n.decode(x.it.Key(), x.it.Value()); err != nil {
				return nil, false, err
			}
			if n.upper.last || (!upper.last && bytes.Compare(n.upper.key, upper.key) >= 0) {
				break
			}
			lower, has = append([]byte(nil), n.upper.key...), true
			ok = x.it.NextPrefix()
		}
	}
	return lower, has, nil
}

// countAt returns the number of live keys in span at revision rev, which must be readable. The
// argument m is the state's meta row. The result is the current count, minus the keys created since
// rev, plus the keys deleted since rev.
func (x *indexReader) countAt(span storage.Span, m *meta, rev int64) (int64, error) {
	now, err := x.count(span)
	if err != nil || rev >= m.revision {
		return now, err
	}
	x.buf = appendStampKey(x.buf[:0], x.id, tableKeyEvents, rev+1, 0)
	first := true
	for ok := x.it.SeekGE(x.buf); ok && inTable(x.it.Key(), x.id, tableKeyEvents); ok = x.it.Next() {
		var b keyEventRow
		if err := cmp.Or(b.decode(x.it.Value()), x.it.Spend(1, 0)); err != nil {
			return 0, err
		}
		if first && m.ordinal-b.ordinal > keyEventsPerKey*(now+keyEventsSlack) {
			return x.countByWalk(span, rev)
		}
		first = false
		switch {
		case !span.Contains(b.key):
		case b.created:
			now--
		default:
			now++
		}
	}
	return now, x.it.Err()
}

// Scanning the versions of one key costs about as much as reading keyEventsPerKey rows of table x.
const (
	keyEventsPerKey = 8
	keyEventsSlack  = 256
)

// countByWalk counts by reading every key in span. This is faster for a narrow span in a space that
// has changed heavily since rev.
func (x *indexReader) countByWalk(span storage.Span, rev int64) (int64, error) {
	defer x.it.SetBounds(storage.Span{})
	sc := scanner{id: x.id, it: x.it, rev: rev, countOnly: true}
	sc.start(span)
	n := int64(0)
	for sc.next() {
		n++
	}
	return n, sc.err
}

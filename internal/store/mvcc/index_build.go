package mvcc

import "holdfast.dev/holdfast/internal/store/storage"

// indexBuilder writes the counted index of a space from its live keys, which arrive in ascending
// order. Like a split, it leaves the nodes half full. It holds one node of each level in memory.
type indexBuilder struct {
	id     SpaceID
	b      *storage.Batch
	limits indexLimits
	open   []node // the last node of each level; its bound is the key of its last child
}

// addKey adds a live key.
func (x *indexBuilder) addKey(key []byte) { x.add(0, child{key, 1}) }

// add appends a child to the last node of a level. If that node is full, add starts a new node.
func (x *indexBuilder) add(level int, c child) {
	if level == len(x.open) {
		x.open = append(x.open, node{})
	}
	if n := x.open[level]; n.children >= max(x.limits.of(level)/2, 2) {
		if level == 0 { // the bound of a leaf is the first key that the leaf does not cover
			n.upper.key = c.key
		}
		x.write(level, n)
		x.open[level].count, x.open[level].children = 0, 0
	}
	n := &x.open[level]
	n.upper.key = append(n.upper.key[:0], c.key...)
	n.count += c.count
	n.children++
}

// write stores a complete node and adds the node to its parent.
func (x *indexBuilder) write(level int, n node) {
	x.b.Set(appendNodeKey(nil, x.id, level, n.upper), n.appendValue(nil))
	x.add(level+1, child{n.upper.key, n.count})
}

// finish writes the unbounded node of each level and returns the root.
func (x *indexBuilder) finish() indexRoot {
	if len(x.open) == 0 {
		return indexRoot{}
	}
	for level := 0; level < len(x.open)-1; level++ { // write can add a level
		n := x.open[level]
		n.upper = bound{last: true}
		x.write(level, n)
	}
	top := len(x.open) - 1
	return indexRoot{count: x.open[top].count, children: x.open[top].children, height: top}
}

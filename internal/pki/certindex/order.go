package certindex

import (
	"cmp"
	"iter"
	"slices"
	"sort"
	"strings"
)

// position is a place in the order of expiry. The serial number and the issuer break ties.
type position struct {
	notAfter       int64 // Unix seconds
	serial, issuer string
}

func (p position) compare(o position) int {
	if p.notAfter != o.notAfter {
		return cmp.Compare(p.notAfter, o.notAfter)
	}
	return cmp.Or(strings.Compare(p.serial, o.serial), strings.Compare(p.issuer, o.issuer))
}

// maxBlock bounds the number of pointers that an insertion moves.
const maxBlock = 512

// expiryOrder is a sorted set of certificates. It is stored in blocks, none of which is empty.
type expiryOrder struct{ blocks [][]*indexEntry }

// seek returns the block and the offset of the first entry at or after p. If there is no such
// entry, block is the number of blocks.
func (o *expiryOrder) seek(p position) (block, offset int) {
	block = sort.Search(len(o.blocks), func(i int) bool { return o.blocks[i][len(o.blocks[i])-1].position().compare(p) >= 0 })
	if block < len(o.blocks) {
		offset, _ = slices.BinarySearchFunc(o.blocks[block], p, func(e *indexEntry, p position) int { return e.position().compare(p) })
	}
	return block, offset
}

func (o *expiryOrder) insert(e *indexEntry) {
	if len(o.blocks) == 0 {
		o.blocks = [][]*indexEntry{{e}}
		return
	}
	i, offset := o.seek(e.position())
	if i == len(o.blocks) {
		i, offset = i-1, len(o.blocks[i-1])
	}
	b := slices.Insert(o.blocks[i], offset, e)
	if o.blocks[i] = b; len(b) >= maxBlock {
		o.blocks = slices.Replace(o.blocks, i, i+1, slices.Clone(b[:maxBlock/2]), slices.Clone(b[maxBlock/2:]))
	}
}

// remove removes e, which must be in the set.
func (o *expiryOrder) remove(e *indexEntry) {
	i, offset := o.seek(e.position())
	if o.blocks[i] = slices.Delete(o.blocks[i], offset, offset+1); len(o.blocks[i]) == 0 {
		o.blocks = slices.Delete(o.blocks, i, i+1)
	}
}

// count returns the number of entries from the position from up to, but excluding, to.
func (o *expiryOrder) count(from, to position) int {
	first, skipped := o.seek(from)
	last, n := o.seek(to)
	for _, b := range o.blocks[first:last] {
		n += len(b)
	}
	return n - skipped
}

// orderCursor points at an entry of an expiryOrder.
type orderCursor struct {
	blocks        [][]*indexEntry
	block, offset int
}

func (c *orderCursor) entry() *indexEntry { return c.blocks[c.block][c.offset] }

// move goes to the next entry if step is 1, or to the previous entry if step is -1. It reports
// whether that entry exists.
func (c *orderCursor) move(step int) bool {
	switch c.offset += step; {
	case c.offset < 0:
		if c.block--; c.block >= 0 {
			c.offset = len(c.blocks[c.block]) - 1
		}
	case c.offset == len(c.blocks[c.block]):
		c.block, c.offset = c.block+1, 0
	}
	return c.block >= 0 && c.block < len(c.blocks)
}

// mergeOrders returns the entries of all orders from the position from up to, but excluding, to.
// They are in ascending order if step is 1, and in descending order if step is -1.
func mergeOrders(orders []*expiryOrder, from, to position, step int) iter.Seq[*indexEntry] {
	return func(yield func(*indexEntry) bool) {
		var queue []*orderCursor // the cursor whose entry is next is at the end
		enqueue := func(c *orderCursor) {
			at, _ := slices.BinarySearchFunc(queue, c.entry().position(), func(o *orderCursor, p position) int { return step * p.compare(o.entry().position()) })
			queue = slices.Insert(queue, at, c)
		}
		for _, o := range orders {
			c := &orderCursor{blocks: o.blocks}
			if step > 0 {
				if c.block, c.offset = o.seek(from); c.block < len(c.blocks) {
					enqueue(c)
				}
			} else if c.block, c.offset = o.seek(to); c.move(step) {
				enqueue(c)
			}
		}
		for len(queue) > 0 {
			c := queue[len(queue)-1]
			queue = queue[:len(queue)-1]
			if p := c.entry().position(); p.compare(from) < 0 || p.compare(to) >= 0 || !yield(c.entry()) {
				return
			}
			if c.move(step) {
				enqueue(c)
			}
		}
	}
}

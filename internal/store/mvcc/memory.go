package mvcc

import "sync"

// pageMemory is the memory of one page, which the next one can use again. Without that, lists make more garbage than anything else.
type pageMemory struct {
	kvs  []KV
	data []byte
	used int // bytes of keys and values that the last page had, in data or not
}

// A larger page is rare, and its memory is not kept.
const (
	reusedBytes = 1 << 20
	reusedKVs   = 4096
)

var pageMemories = sync.Pool{New: func() any { return new(pageMemory) }}

// reuse has c collect into the memory of an earlier page.
func (c *collector) reuse() *pageMemory {
	m := pageMemories.Get().(*pageMemory)
	if m.used > len(m.data) {
		m.data = make([]byte, m.used+m.used/8)
	}
	c.kvs, c.arena.free = m.kvs, m.data
	return m
}

// Release gives the memory of a page that was read with Query.Borrow to a later one. Nothing may refer to its keys and values any more,
// nor to a copy of the page. It need not be called.
func (p *Page) Release() {
	m := p.memory
	p.memory, p.KVs = nil, nil
	if m != nil && m.used <= reusedBytes && cap(m.kvs) <= reusedKVs {
		clear(m.kvs[:cap(m.kvs)])
		pageMemories.Put(m)
	}
}

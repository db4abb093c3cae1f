package mvcc

import "sync"

// pageMemory holds the buffers of one page for reuse by a later page. Without reuse, range reads
// would be the largest source of garbage.
type pageMemory struct {
	kvs    []KV
	data   []byte
	filled int // number of elements of kvs that the last page has set
	used   int // total size of the last page's keys and values, even if they did not fit in data
}

// Pages above these sizes are rare, so their memory is not pooled.
const (
	reusedBytes = 2 << 20
	reusedKVs   = 64 << 10
)

var pageMemories = sync.Pool{New: func() any { return new(pageMemory) }}

// reuse makes c collect into the pooled memory of an earlier page.
func (c *collector) reuse() *pageMemory {
	m := pageMemories.Get().(*pageMemory)
	if m.used > len(m.data) {
		m.data = make([]byte, m.used+m.used/8)
	}
	c.kvs, c.arena.free = m.kvs, m.data
	return m
}

// retain records in m what c has used, also after a failure.
func (c *collector) retain(m *pageMemory) {
	m.kvs, m.filled, m.used = c.kvs[:0], c.filled, int(c.bytes)
}

// Release returns the memory of a page that was read with Query.Borrow to the pool. Its keys and
// values, and any copies of the page, must not be used afterward. Calling Release is optional.
func (p *Page) Release() {
	m := p.memory
	p.memory, p.KVs = nil, nil
	if m != nil && m.used <= reusedBytes && cap(m.kvs) <= reusedKVs {
		clear(m.kvs[:m.filled])
		pageMemories.Put(m)
	}
}

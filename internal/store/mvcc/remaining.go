package mvcc

import (
	"bytes"
	"sync"

	"holdfast.dev/holdfast/internal/store/storage"
)

const (
	remainingLists = 128     // number of paginated lists tracked at a time
	remainingKey   = 1 << 10 // lists with longer keys are not tracked
)

// remainingCounts caches the number of keys that follow recently read pages. Every page reports the
// exact number of keys in its span, and counting them accounts for up to a third of the cost of a
// page. A paginated list requests the rest of its span at the same revision, where the count cannot
// change.
type remainingCounts struct {
	mu    sync.Mutex // leaf lock
	lists [remainingLists]remaining
	next  int // the entry that is replaced next
}

// remaining is the number of keys that a span had at a revision.
type remaining struct {
	revision, count int64 // revision is 0 if the entry is unused
	start, end      []byte
	open            bool // the span has no upper bound
}

// find returns the number of keys in span at revision, if it is known.
func (c *remainingCounts) find(span storage.Span, revision int64) (count int64, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i := range c.lists {
		r := &c.lists[i]
		if r.revision == revision && r.open == (span.End == nil) && bytes.Equal(r.start, span.Start) && bytes.Equal(r.end, span.End) {
			return r.count, true
		}
	}
	return 0, false
}

// record caches the number of keys that follow page, which is the result of q at revision.
func (c *remainingCounts) record(q *Query, revision int64, page *Page) {
	if !page.More || len(page.KVs) == 0 || q.NoCount || q.filtered() || q.Target != SortByKey || q.Order == SortDescend {
		return
	}
	last := page.KVs[len(page.KVs)-1].Key
	if len(last) > remainingKey || len(q.Span.End) > remainingKey {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	r := &c.lists[c.next]
	c.next = (c.next + 1) % len(c.lists)
	r.revision, r.count, r.open = revision, page.Count-int64(len(page.KVs)), q.Span.End == nil
	r.start, r.end = append(append(r.start[:0], last...), 0), append(r.end[:0], q.Span.End...)
}

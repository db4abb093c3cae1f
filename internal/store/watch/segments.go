package watch

import (
	"slices"
	"sort"
	"sync"
)

const (
	sharedBytes     = 16 << 20
	segmentOverhead = 256
)

// segments caches what lagging watches have read from the space. Thousands of watches on one prefix
// can fall behind or resume together, and they then read and encode each event only once.
type segments struct {
	mu      sync.Mutex           // leaf lock
	byTopic map[topic][]*segment // in order of revision, without overlaps
	order   []*segment           // oldest first
	bytes   int64
	used    bool // since the last call of expire
}

// topic identifies the watches that need the same events.
type topic struct {
	start, end string
	prev       bool
}

func (w *watcher) topic() topic { return topic{string(w.span.Start), string(w.span.End), w.prev} }

// segment holds all events of a topic at the revisions from <= rev < next. It is immutable.
type segment struct {
	topic      topic
	from, next int64
	events     []*Event
	bytes      int64 // includes the previous versions of a topic that has them
}

// after returns the position of the first segment that ends after revision.
func after(list []*segment, revision int64) int {
	return sort.Search(len(list), func(i int) bool { return list[i].next > revision })
}

// find returns the first segment of t that ends after revision, or nil.
func (c *segments) find(t topic, revision int64) *segment {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.used = true
	list := c.byTopic[t]
	if i := after(list, revision); i < len(list) {
		return list[i]
	}
	return nil
}

// add caches s, unless another watch has added some of its revisions in the meantime.
func (c *segments) add(s *segment) {
	c.mu.Lock()
	defer c.mu.Unlock()
	list := c.byTopic[s.topic]
	i := after(list, s.from)
	if s.bytes > sharedBytes || s.next <= s.from || i < len(list) && list[i].from < s.next {
		return
	}
	if c.byTopic == nil {
		c.byTopic = map[topic][]*segment{}
	}
	c.byTopic[s.topic], c.order = slices.Insert(list, i, s), append(c.order, s)
	for c.bytes += s.bytes; c.bytes > sharedBytes; {
		old := c.order[0]
		c.order[0], c.order, c.bytes = nil, c.order[1:], c.bytes-old.bytes
		list := c.byTopic[old.topic]
		if i := after(list, old.from); len(list) > 1 {
			c.byTopic[old.topic] = slices.Delete(list, i, i+1)
		} else {
			delete(c.byTopic, old.topic)
		}
	}
}

// expire drops all segments if no watch has looked for one since the last call.
func (c *segments) expire() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.used {
		c.byTopic, c.order, c.bytes = nil, nil, 0
	}
	c.used = false
}

package keys

import (
	"cmp"
	"context"
	"crypto/rand"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"sync"

	"holdfast.dev/holdfast/internal/console/web"
)

// Limits of following Consul's KV store, whose API reports that a prefix has changed, but not how.
const (
	followedKeys = 2000
	maxSnapshots = 32
)

// snapshot is what one browser last saw of a prefix. It contains no values.
type snapshot struct {
	cursor   string // random, so that only that browser can refer to the snapshot
	prefix   string
	index    int64
	modified map[string]int64
	until    string // the first key that did not fit
}

// snapshots holds the most recently used snapshots.
type snapshots struct {
	mu   sync.Mutex
	list []*snapshot // oldest first
}

func (s *snapshots) find(cursor, prefix string) *snapshot {
	s.mu.Lock()
	defer s.mu.Unlock()
	if i := slices.IndexFunc(s.list, func(x *snapshot) bool { return x.cursor == cursor && x.prefix == prefix }); i >= 0 {
		return s.list[i]
	}
	return nil
}

// replace adds next in place of previous, which may be nil.
func (s *snapshots) replace(previous, next *snapshot) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.list = append(slices.DeleteFunc(s.list, func(x *snapshot) bool { return x == previous }), next)
	s.list = slices.Delete(s.list, 0, max(len(s.list)-maxSnapshots, 0))
}

// changes compares the result of a blocking query with the snapshot that the cursor names.
func (c consulStore) changes(ctx context.Context, prefix, cursor string) (feed, error) {
	before, query := c.followed.find(cursor, prefix), url.Values{"recurse": {""}}
	if before != nil {
		query.Set("index", strconv.FormatInt(before.index, 10))
		query.Set("wait", web.MaxWait.String())
	}
	b, index, err := c.read(ctx, span{prefix: prefix, limit: followedKeys}, query)
	if err != nil {
		return feed{}, err
	}
	b.cut(followedKeys)
	now := &snapshot{cursor: rand.Text(), prefix: prefix, index: index, modified: map[string]int64{}, until: b.Next}
	for _, e := range b.entries {
		now.modified[e.Key] = e.Modified
	}
	f := feed{cursor: now.cursor, at: index, until: now.until}
	if before != nil {
		f.changes = before.compare(now, b.entries)
		f.keepNewest()
	} else if cursor != "" {
		f.gap = "Changes may be missing here, because the console no longer had the previous listing."
	}
	c.followed.replace(before, now)
	return f, nil
}

// covers reports whether the snapshot would contain key if it existed.
func (s *snapshot) covers(key string) bool { return s.until == "" || key < s.until }

// compare returns the changes from s to now, which consists of the given entries.
func (s *snapshot) compare(now *snapshot, entries []entry) (changes []change) {
	for _, key := range slices.Sorted(maps.Keys(s.modified)) {
		if now.modified[key] == 0 && now.covers(key) {
			changes = append(changes, change{entry{Key: key}, true})
		}
	}
	for _, e := range entries {
		if s.covers(e.Key) && s.modified[e.Key] != e.Modified {
			changes = append(changes, change{entry: e})
		}
	}
	slices.SortStableFunc(changes, func(a, b change) int { return cmp.Compare(a.Modified, b.Modified) })
	return changes
}

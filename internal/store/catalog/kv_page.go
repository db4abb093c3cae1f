package catalog

import (
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

// Limits of a page of KV entries.
const (
	// MaxLimit is the largest Query.Limit.
	MaxLimit = 10_000
	// listingBytes is the size of keys and values at which a page ends early.
	listingBytes = 4 << 20
	// probeRows is the size of the first read, and of a read that follows a skipped folder.
	probeRows = 8
)

// Paged reports whether q asks for one page of a KV listing.
func (q *Query) Paged() bool { return q.Limit > 0 && (q.Kind == QueryPairs || q.Kind == QueryKeys) }

// pageSize measures a page.
type pageSize struct{ entries, bytes int }

// add adds an entry of the given size, or returns false if the page was already full.
func (s *pageSize) add(q *Query, bytes int) bool {
	if s.entries >= q.Limit || s.bytes >= listingBytes {
		return false
	}
	s.entries, s.bytes = s.entries+1, s.bytes+bytes
	return true
}

// folder truncates key after the first separator that follows the prefix, and reports whether there
// is such a separator.
func (q *Query) folder(key string) (string, bool) {
	rest, ok := strings.CutPrefix(key, q.Name)
	if at := strings.Index(rest, q.Separator); ok && at >= 0 && q.Separator != "" && q.Kind == QueryKeys {
		return key[:len(q.Name)+at+len(q.Separator)], true
	}
	return key, false
}

// LookPage answers a paged query at revision rev. The answer contains the page and the first entry
// of the next page, which CutPage removes. It contains only keys for which readable is true, so
// neither its length nor its last entry depends on hidden keys.
//
// The index is rev, because finding the latest change below the prefix would read every key.
func LookPage(r storage.Reader, kv *mvcc.Space, rev int64, q Query, readable func(key string) bool) (Answer, error) {
	a, span := Answer{Index: uint64(max(rev, 1))}, tree(q.Name)
	if from, _ := q.folder(q.From); from > string(span.Start) {
		span.Start = []byte(from)
	}
	var size pageSize
	for rows := int64(probeRows); !span.Empty(); {
		read, err := kv.Read(r, mvcc.Query{Span: span, Revision: rev, NoCount: true, KeysOnly: q.Kind == QueryKeys, Limit: rows, MaxBytes: listingBytes})
		if err != nil {
			return Answer{}, err
		}
		key, inFolder := "", false
		for i := range read.KVs {
			next := string(read.KVs[i].Key)
			if inFolder && strings.HasPrefix(next, key) {
				continue
			}
			if key, inFolder = next, false; !readable(key) {
				continue
			}
			var p Pair
			if key, inFolder = q.folder(key); q.Kind == QueryKeys {
				a.Keys = append(a.Keys, key)
			} else if p, err = readPair(&read.KVs[i]); err != nil {
				return Answer{}, err
			} else {
				a.Pairs = append(a.Pairs, p)
			}
			if !size.add(&q, len(key)+len(p.Value)) {
				return a, nil
			}
		}
		if span.Start, rows = []byte(key+"\x00"), min(2*rows, pageRows); inFolder {
			span.Start, rows = storage.PrefixSpan([]byte(key)).End, probeRows
		}
		if !read.More || span.Start == nil {
			break
		}
	}
	return a, nil
}

// CutPage reduces a to the page that q asks for, and returns the first key of the next page, or ""
// on the last page. It accepts the result of LookPage, and also the complete listing that a server
// of an earlier release returns.
func (a *Answer) CutPage(q Query) (next string) {
	if q.Kind == QueryKeys {
		a.Keys, next = cutPage(&q, a.Keys, func(key string) (string, int) { return key, 0 })
	} else {
		a.Pairs, next = cutPage(&q, a.Pairs, func(p Pair) (string, int) { return p.Key, len(p.Value) })
	}
	return next
}

func cutPage[T any](q *Query, list []T, describe func(T) (key string, valueBytes int)) (page []T, next string) {
	from, _ := q.folder(q.From)
	first, _ := slices.BinarySearchFunc(list, from, func(entry T, from string) int {
		key, _ := describe(entry)
		return strings.Compare(key, from)
	})
	var size pageSize
	for i := first; i < len(list); i++ {
		if key, n := describe(list[i]); !size.add(q, len(key)+n) {
			return list[first:i], key
		}
	}
	return list[first:], ""
}

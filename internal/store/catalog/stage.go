package catalog

import (
	"bytes"
	"errors"
	"slices"
	"sort"
	"strings"

	"holdfast.dev/holdfast/internal/base/ordered"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

// Limits on how much data a member reads for one batch. The limits affect the outcome of Apply and
// must be the same on all members.
const (
	MaxResultBytes = 16 << 20 // total size of the keys and values in the results
	maxVisited     = 4 << 20  // KV entries read, including entries that the batch has deleted
	maxRows        = 1 << 20  // catalog rows read, including rows that the batch has deleted
	firstRows      = 8        // size of the first page, which is enough for most spans
	pageRows       = 512
	pageBytes      = 1 << 20
)

// stage collects the changes that a batch makes to one space. The changes can be discarded until
// flush passes them to the Writer.
type stage struct {
	w      *mvcc.Writer
	rows   map[string]*mvcc.KV // staged version of each key; nil if the key is deleted
	keys   ordered.Set[string] // sorted keys of rows
	trees  []string            // sorted prefixes under which the writer's rows are deleted; none contains another
	writes []write
	visits *int // number of rows that the batch may still read

	// cached holds the writer's rows for previously read spans that have at most firstRows rows.
	// Cached rows do not change before flush. The cache also avoids repeated scans over the same
	// deleted rows, which do not count against any limit.
	cached map[[2]string][]mvcc.KV
}

// errTooManyRows aborts a batch that reads more rows than allowed.
var errTooManyRows = errors.New("catalog: the batch reads too many rows")

// write is one staged change.
type write struct {
	key  string
	row  *mvcc.KV // nil for a delete
	tree bool     // delete all keys that begin with key
}

// staged returns the version of key after the changes staged so far, or nil if they delete the key.
// It returns false if they do not affect the key.
func (s *stage) staged(key []byte) (*mvcc.KV, bool) {
	row, ok := s.rows[string(key)]
	return row, ok || s.inRemovedTree(key)
}

func (s *stage) inRemovedTree(key []byte) bool {
	i := sort.Search(len(s.trees), func(i int) bool { return s.trees[i] > string(key) }) - 1
	return i >= 0 && len(key) >= len(s.trees[i]) && string(key[:len(s.trees[i])]) == s.trees[i]
}

// get returns the latest version of key, including staged changes.
func (s *stage) get(key []byte) (mvcc.KV, bool, error) {
	switch row, ok := s.staged(key); {
	case !ok:
		return s.w.Get(key, true)
	case row == nil:
		return mvcc.KV{}, false, nil
	default:
		return *row, true, nil
	}
}

func (s *stage) exists(key []byte) (bool, error) {
	if row, ok := s.staged(key); ok {
		return row != nil, nil
	}
	_, ok, err := s.w.Get(key, false)
	return ok, err
}

// put stages a new version of key unless the value is unchanged. It returns the resulting version
// and whether that version is new.
func (s *stage) put(key, value []byte) (kv mvcc.KV, changed bool, err error) {
	cur, live, err := s.get(key)
	if err != nil || live && bytes.Equal(cur.Value, value) {
		return cur, false, err
	}
	return s.force(key, value, cur, live), true, nil
}

// touch stages a new version of key with an empty value, even if the current value is also empty.
func (s *stage) touch(key []byte) error {
	cur, live, err := s.get(key)
	if err != nil {
		return err
	}
	s.force(key, []byte{}, cur, live)
	return nil
}

func (s *stage) force(key, value []byte, cur mvcc.KV, live bool) mvcc.KV {
	rev := s.w.Revision() + 1
	kv := mvcc.KV{Key: key, Value: value, CreateRevision: rev, ModRevision: rev, Version: 1}
	if live {
		kv.CreateRevision, kv.Version = cur.CreateRevision, cur.Version+1
	}
	s.set(key, &kv)
	return kv
}

// remove stages the deletion of key, which must exist.
func (s *stage) remove(key []byte) { s.set(key, nil) }

// removeTree stages the deletion of the keys that begin with prefix, of which at least one must
// exist. It needs no memory for the keys that are not staged yet.
func (s *stage) removeTree(prefix string) {
	for c := s.stagedIn(tree(prefix)); ; c.Next() {
		k, ok := c.Value()
		if !ok {
			break
		}
		s.rows[k] = nil
	}
	if !s.inRemovedTree([]byte(prefix)) {
		s.trees = slices.DeleteFunc(s.trees, func(t string) bool { return strings.HasPrefix(t, prefix) })
		i, _ := slices.BinarySearch(s.trees, prefix)
		s.trees = slices.Insert(s.trees, i, prefix)
	}
	s.writes = append(s.writes, write{key: prefix, tree: true})
}

func (s *stage) set(key []byte, row *mvcc.KV) {
	if s.rows == nil {
		s.rows = map[string]*mvcc.KV{}
	}
	k := string(key)
	if _, ok := s.rows[k]; !ok {
		s.keys.Insert(k, below(k))
	}
	s.rows[k] = row
	s.writes = append(s.writes, write{key: k, row: row})
}

func below[T string | []byte](key T) func(string) bool {
	return func(k string) bool { return k < string(key) }
}

// stagedIn returns a cursor over the staged keys in span.
func (s *stage) stagedIn(span storage.Span) ordered.Cursor[string] {
	if span.End == nil {
		return s.keys.Walk(below(span.Start), nil)
	}
	return s.keys.Walk(below(span.Start), below(span.End))
}

// each calls fn for every key in span, in order and including staged changes, until fn returns
// false. fn must not modify the version or change this stage.
func (s *stage) each(span storage.Span, fn func(kv *mvcc.KV) bool) error {
	return s.walk(span, false, fn)
}

// walk implements the each method. By default, every row counts against the visit limit. If
// deleting is set, only rows that the batch has already deleted are counted. Callers that delete
// every visited row set deleting so that each row is counted only once.
func (s *stage) walk(span storage.Span, deleting bool, fn func(kv *mvcc.KV) bool) error {
	visit := func(kv *mvcc.KV, live bool) (more bool, err error) {
		if !deleting || !live {
			if *s.visits <= 0 {
				return false, errTooManyRows
			}
			*s.visits--
		}
		return !live || fn(kv), nil
	}
	cursor := s.stagedIn(span)
	// before visits the staged keys that sort before key, and key itself if it is staged.
	before := func(key []byte) (hit, more bool, err error) {
		for {
			k, ok := cursor.Value()
			if !ok || key != nil && k > string(key) {
				return false, true, nil
			}
			cursor.Next()
			row := s.rows[k]
			if more, err = visit(row, row != nil); err != nil || !more {
				return false, false, err
			}
			if key != nil && k == string(key) {
				return true, true, nil
			}
		}
	}
	for rows := int64(firstRows); !span.Empty(); rows = min(8*rows, pageRows) {
		page, err := s.page(span, rows)
		if err != nil {
			return err
		}
		for i := range page.KVs {
			kv := &page.KVs[i]
			hit, more, err := before(kv.Key)
			if more && !hit {
				more, err = visit(kv, !s.inRemovedTree(kv.Key))
			}
			if err != nil || !more {
				return err
			}
		}
		if !page.More || len(page.KVs) == 0 {
			break
		}
		last := page.KVs[len(page.KVs)-1].Key
		span.Start = append(append(make([]byte, 0, len(last)+1), last...), 0)
	}
	_, _, err := before(nil)
	return err
}

// page reads the first rows of span from the writer.
func (s *stage) page(span storage.Span, rows int64) (mvcc.Page, error) {
	key := [2]string{string(span.Start), string(span.End)}
	if list, ok := s.cached[key]; ok {
		return mvcc.Page{KVs: list}, nil
	}
	page, err := s.w.Read(mvcc.Query{Span: span, Limit: rows, MaxBytes: pageBytes, NoCount: true})
	if err == nil && rows == firstRows && !page.More {
		if s.cached == nil {
			s.cached = map[[2]string][]mvcc.KV{}
		}
		s.cached[key] = page.KVs
	}
	return page, err
}

// list returns the rows of span. Use it only for small spans, such as the rows of one node or one
// session.
func (s *stage) list(span storage.Span) ([]mvcc.KV, error) { return s.collect(span, false) }

func (s *stage) collect(span storage.Span, deleting bool) ([]mvcc.KV, error) {
	var all []mvcc.KV
	err := s.walk(span, deleting, func(kv *mvcc.KV) bool {
		all = append(all, *kv)
		return true
	})
	return all, err
}

// any reports whether span contains a key.
func (s *stage) any(span storage.Span) (bool, error) {
	found := false
	err := s.each(span, func(*mvcc.KV) bool {
		found = true
		return false
	})
	return found, err
}

// flush passes all changes to the writer as one request. It returns the revision, or 0 if there
// were no changes.
func (s *stage) flush() (int64, error) {
	if len(s.writes) == 0 {
		return 0, nil
	}
	s.w.Begin()
	var err error
	for _, w := range s.writes {
		switch {
		case w.row != nil:
			_, err = s.w.Put(w.row.Key, w.row.Value, mvcc.PutOptions{})
		case w.tree:
			_, _, err = s.w.DeleteSpan(tree(w.key), false)
		default:
			_, _, err = s.w.DeleteSpan(storage.KeySpan([]byte(w.key)), false)
		}
		if err != nil {
			break
		}
	}
	return s.w.End(), err
}

// space reads one space at one revision.
type space struct {
	r   storage.Reader
	s   *mvcc.Space
	rev int64
}

// pin returns a reader for the space that is fixed at its current revision.
func pin(r storage.Reader, s *mvcc.Space) (space, error) {
	page, err := s.Read(r, mvcc.Query{Span: storage.Span{End: []byte{}}, NoCount: true})
	return space{r: r, s: s, rev: page.Revision}, err
}

func (s space) get(key []byte) (mvcc.KV, bool, error) {
	page, err := s.s.Read(s.r, mvcc.Query{Span: storage.KeySpan(key), Revision: s.rev, NoCount: true})
	if err != nil || len(page.KVs) == 0 {
		return mvcc.KV{}, false, err
	}
	return page.KVs[0], true, nil
}

func (s space) list(span storage.Span) ([]mvcc.KV, error) {
	page, err := s.s.Read(s.r, mvcc.Query{Span: span, Revision: s.rev, NoCount: true})
	return page.KVs, err
}

// newest returns the index of span, which is the revision of its latest change. The index is at
// least 1 and at most the pinned revision.
func (s space) newest(span storage.Span) (uint64, error) {
	rev, err := s.s.LastModified(s.r, span)
	return uint64(max(1, min(rev, s.rev))), err
}

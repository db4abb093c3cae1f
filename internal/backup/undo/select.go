package undo

import (
	"context"
	"fmt"
	"slices"
	"time"
	"unicode"
	"unicode/utf8"

	"holdfast.dev/holdfast/internal/api/admintypes"
)

// A Selector selects one key, or the keys with a prefix. The zero value selects all keys.
//
// A prefix that ends in a letter or a digit ends with a name: "shop" selects "shop" and "shop/a". Its
// other keys, such as "shop2" and "shop-test/a", are siblings. A prefix that ends in any other
// character, such as "shop/" or "seaweedfs.", has no siblings.
type Selector struct {
	Key   string
	Exact bool // selects only Key itself
}

// A SiblingError means that a key differs which has a prefix, but under another name. Writing that key
// may be an accident, and skipping it may leave the work undone, so the caller must decide.
type SiblingError struct{ Prefix, Sibling string }

// Error implements the error interface.
func (e *SiblingError) Error() string {
	return fmt.Sprintf("the prefix %q also matches the name %q", e.Prefix, e.Sibling)
}

// Scope returns the keys that must be read for a selector. They include its siblings.
func (j *Job) Scope(s Selector) admintypes.UndoScope {
	return admintypes.UndoScope{Keyspace: j.Keyspace, Prefix: []byte(s.Key), Exact: s.Exact}
}

// selects reports whether any of the selectors selects a key.
func (j *Job) selects(key []byte, selectors ...Selector) bool {
	return slices.ContainsFunc(selectors, func(s Selector) bool {
		if len(key) < len(s.Key) || string(key[:len(s.Key)]) != s.Key {
			return false
		}
		rest := key[len(s.Key):]
		if len(rest) == 0 || s.Exact {
			return len(rest) == 0
		}
		return rest[0] == '/' || j.PartialNames || !s.endsWithName()
	})
}

func (s Selector) endsWithName() bool {
	last, _ := utf8.DecodeLastRuneInString(s.Key)
	return unicode.In(last, unicode.Letter, unicode.Number, unicode.Mark)
}

// nameIn returns a key of a sibling up to the end of the sibling's name.
func (s Selector) nameIn(key []byte) string {
	if end := slices.Index(key[len(s.Key):], '/'); end >= 0 {
		key = key[:len(s.Key)+end]
	}
	return string(key)
}

// A Locator sends a target to a member.
type Locator func(context.Context, admintypes.UndoTarget) (admintypes.UndoPoint, error)

// Locate finds a time, or else a revision, in the cluster's history. The result has a revision only if
// the history can tell the state of the keys of every selector.
//
// The request always has actions. A member of 1.0.0-rc.3, which would round the time and give many keys
// one revision, therefore refuses it.
func (j *Job) Locate(ctx context.Context, send Locator, at time.Time, revision int64) (admintypes.UndoPoint, error) {
	var first admintypes.UndoPoint
	for i, s := range j.Selectors {
		point, err := send(ctx, admintypes.UndoTarget{UndoScope: j.Scope(s), Time: at, Revision: revision, Actions: &j.UndoActions})
		if err != nil || point.Revision == 0 || revision != 0 {
			return point, err
		}

		// The answers can differ if a time mark expires between them, or the time has not yet passed.
		// Each answer is valid from its revision up to the time, so the highest revision suits all.
		if i == 0 {
			first = point
		} else if point.Revision > first.Revision {
			first.Revision = point.Revision
			first.Time = point.Time
			first.Current = max(first.Current, point.Revision)
		}
	}
	return first, nil
}

package undo

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
)

// deletedKeys returns a job whose keys have all been deleted, and the keys that it writes, in order.
func deletedKeys(keys string, selectors ...Selector) (*Job, *[]string) {
	then := store{}
	for key := range strings.FieldsSeq(keys) {
		then[key] = admintypes.UndoKey{Key: []byte(key)}
	}

	var written []string
	write := func(_ context.Context, w admintypes.UndoWrite) (admintypes.UndoResult, error) {
		for _, c := range w.Changes {
			written = append(written, string(c.Key))
		}
		return admintypes.UndoResult{}, nil
	}
	return &Job{Selectors: selectors, Then: then.source(), Now: store{}.source(), Write: write, Progress: func(int64) {}}, &written
}

func TestKeysAreWrittenOnceInTheOrderOfTheirSelectors(t *testing.T) {
	t.Parallel()
	j, written := deletedKeys("a/1 b/1 b/owner/1 c z",
		Selector{Key: "z", Exact: true}, Selector{Key: "b/owner/"}, Selector{Key: "b/"}, Selector{Key: "b/owner/"}, Selector{})

	_, err := j.Apply(t.Context())
	if want := []string{"z", "b/owner/1", "b/1", "a/1", "c"}; err != nil || !slices.Equal(*written, want) {
		t.Errorf("got the writes %q (%v), want %q", *written, err, want)
	}
}

func TestPrefixThatReachesASiblingIsRefused(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ keys, prefixes, sibling string }{
		{"shop shop2", "shop", "shop2"},
		{"shop2", "shop", "shop2"},
		{"shop/a shop-test/a", "shop", "shop-test"},
		{"v1/a v10/a", "v1", "v10"},
		{"café/a cafés/a", "café", "cafés"},
		{"shop shop/a", "shop", ""},
		{"shop/a shop2/a", "shop/", ""},
		{"shop/a shop2/a", "shop shop2", ""},
		{"seaweedfs./a seaweedfs.b", "seaweedfs.", ""},
	} {
		j, _ := deletedKeys(c.keys)
		for prefix := range strings.FieldsSeq(c.prefixes) {
			j.Selectors = append(j.Selectors, Selector{Key: prefix})
		}

		_, err := j.Preview(t.Context())
		got := ""
		if sibling, ok := errors.AsType[*SiblingError](err); ok {
			got = sibling.Sibling
		}
		if got != c.sibling {
			t.Errorf("%s among %s: got the sibling %q (%v), want %q", c.prefixes, c.keys, got, err, c.sibling)
		}
	}
}

func TestSiblingThatNeedsNoWriteIsIgnored(t *testing.T) {
	t.Parallel()
	j, _ := deletedKeys("shop", Selector{Key: "shop"})
	j.Now = store{"shop2": {Key: []byte("shop2")}}.source()

	plan, err := j.Preview(t.Context())
	if want := (Differences{Deleted: 1}); err != nil || plan.Found != want {
		t.Errorf("got %+v (%v), want %+v", plan.Found, err, want)
	}
}

func TestPreviewNamesSelectorsWithoutKeys(t *testing.T) {
	t.Parallel()
	missing := []Selector{{Key: "a/none/"}, {Key: "a/b", Exact: true}}
	j, _ := deletedKeys("a/b/c", slices.Concat([]Selector{{Key: "a/"}, {Key: "a/b/"}}, missing, missing)...)

	plan, err := j.Preview(t.Context())
	if err != nil || !slices.Equal(plan.Unmatched, missing) {
		t.Errorf("got %+v (%v), want %+v", plan.Unmatched, err, missing)
	}
}

func TestHistoryMustKnowTheTimeForEverySelector(t *testing.T) {
	t.Parallel()
	j := &Job{Selectors: []Selector{{Key: "quiet/"}, {Key: "busy/"}, {Key: "idle/"}}}
	send := func(_ context.Context, target admintypes.UndoTarget) (admintypes.UndoPoint, error) {
		if string(target.Prefix) == "busy/" {
			return admintypes.UndoPoint{Between: &admintypes.UndoInterval{}}, nil
		}
		return admintypes.UndoPoint{Revision: 7}, nil
	}

	point, err := j.Locate(t.Context(), send, time.Unix(1, 0), 0)
	if err != nil || point.Revision != 0 || point.Between == nil {
		t.Errorf("got %+v (%v), want no revision", point, err)
	}
}

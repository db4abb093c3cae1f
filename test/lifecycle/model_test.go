package lifecycle

import (
	"slices"
	"strings"
	"testing"
	"time"
)

// example has a, b and d acknowledged at revisions 2, 3 and 5, and c without an answer.
func example() *history {
	h, now := new(history), time.Unix(1, 0)
	h.send("a", now)(2, now)
	h.send("b", now)(3, now)
	h.send("c", now)
	h.send("d", now)(5, now)
	return h
}

func TestExplain(t *testing.T) {
	t.Parallel()
	at := func(revision int64) bound { return bound{revision: revision} }
	for _, test := range []struct {
		name    string
		found   data
		span    span
		problem string
	}{
		{"everything", data{"a": 2, "b": 3, "c": 4, "d": 5}, exactly(at(5)), ""},
		{"without the unanswered write", data{"a": 2, "b": 3, "d": 5}, atLeast(at(5)), ""},
		{"a prefix", data{"a": 2}, span{}, ""},
		{"too short", data{"a": 2}, atLeast(at(3)), "b of revision 3 is missing"},
		{"too long", data{"a": 2, "b": 3}, exactly(at(2)), "beyond 2"},
		{"a hole", data{"a": 2, "d": 5}, span{}, "b of revision 3 is missing"},
		{"another revision", data{"a": 3}, span{}, "instead of 2"},
		{"a key of another history", data{"a": 2, "b": 3, "x": 4}, span{}, "x was never written"},
	} {
		err := example().explain(test.found, test.span)
		if (err == nil) != (test.problem == "") || err != nil && !strings.Contains(err.Error(), test.problem) {
			t.Errorf("%s: got %v, want %q", test.name, err, test.problem)
		}
	}
}

func TestUnansweredWriteStaysOnceSeen(t *testing.T) {
	t.Parallel()
	h := example()
	if err := h.explain(data{"a": 2, "b": 3, "c": 4, "d": 5}, span{}); err != nil {
		t.Fatal(err)
	}
	if h.explain(data{"a": 2, "b": 3, "d": 5}, span{}) == nil {
		t.Error("a write that a read has shown may disappear")
	}
}

func TestBranchLacksLaterWrites(t *testing.T) {
	t.Parallel()
	if example().branch(data{"a": 2}).explain(data{"a": 2, "b": 3}, span{}) == nil {
		t.Error("a write that was lost may come back")
	}
}

func TestHints(t *testing.T) {
	t.Parallel()
	for text, want := range map[string][]string{
		"check it: holdfast backup verify /b/x.backup\n":                            {"backup verify /b/x.backup"},
		"renew it with: holdfast cert renew a, or by itself: holdfast cert agent a": {"cert renew a"},
		"`holdfast read-only on` there; then `holdfast standby forget former` here": {"read-only on", "standby forget former"},
		"next: holdfast backup create TO, or `holdfast backup schedule TO`":         nil,
		"to override: `holdfast read-only off --force`":                             nil,
		"start it: holdfast server --data-dir d":                                    nil,
	} {
		if got := hints(text); !slices.Equal(got, want) {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}

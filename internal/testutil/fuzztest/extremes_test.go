package fuzztest

import (
	"math"
	"reflect"
	"testing"
)

// TestExtremes: every field gets its edges, wherever it is, and keeps its own value in the end.
func TestExtremes(t *testing.T) {
	type inner struct {
		Number int64
		hidden int
	}
	type outer struct {
		Small uint8
		Text  string
		At    *inner
		List  []inner
		Any   any
		Map   map[int64]int64
	}
	v := outer{Small: 7, Text: "x", At: &inner{Number: 5, hidden: 1}, List: []inner{{Number: 6}}, Any: &inner{Number: 8}, Map: map[int64]int64{1: 2}}
	want := outer{Small: 7, Text: "x", At: &inner{Number: 5, hidden: 1}, List: []inner{{Number: 6}}, Any: &inner{Number: 8}, Map: map[int64]int64{1: 2}}
	seen := map[string]bool{}
	Extremes(&v, func(string) {
		seen["small"] = seen["small"] || v.Small == math.MaxUint8
		seen["text"] = seen["text"] || len(v.Text) > 1000
		seen["nil"] = seen["nil"] || v.At == nil
		seen["pointer"] = seen["pointer"] || v.At != nil && v.At.Number == math.MinInt64
		seen["list"] = seen["list"] || len(v.List) == 1 && v.List[0].Number == math.MaxInt64
		seen["twice"] = seen["twice"] || len(v.List) == 2
		seen["any"] = seen["any"] || v.Any != nil && v.Any.(*inner).Number == math.MaxInt64-1
		seen["map"] = seen["map"] || v.Map[math.MinInt64] == math.MaxInt64
		if v.At != nil && v.At.hidden != 1 {
			t.Fatal("a field that nobody outside can set was changed")
		}
	})
	for _, what := range []string{"small", "text", "nil", "pointer", "list", "twice", "any", "map"} {
		if !seen[what] {
			t.Errorf("%s was not driven to its edges", what)
		}
	}
	if !reflect.DeepEqual(v, want) {
		t.Errorf("it is left as %+v", v)
	}
}

package backupplan

import (
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/backuptypes"
)

func TestPeriods(t *testing.T) {
	t.Parallel()
	keyed := func(code string, from, until int64) backuptypes.Range {
		return backuptypes.Range{From: time.Unix(from, 0), Until: time.Unix(until, 0), FromIndex: uint64(from), UntilIndex: uint64(until), Code: code}
	}
	l := backuptypes.Listing{Clusters: []backuptypes.ListedCluster{{ID: "c", Histories: []backuptypes.ListedHistory{
		{ID: 1, Ranges: []backuptypes.Range{keyed("a", 10, 20), keyed("b", 22, 30), keyed("b", 40, 50)}, Gaps: []backuptypes.Gap{{FromIndex: 30, UntilIndex: 40}}},
		{ID: 2, Ranges: []backuptypes.Range{keyed("c", 60, 60)}},
	}}}}
	periods := l.Periods()
	if len(periods) != 3 {
		t.Fatalf("got %d periods, want 3", len(periods))
	}
	for at, want := range map[int64]string{9: "", 10: "a", 20: "a", 21: "ab", 22: "b", 30: "b", 31: "", 39: "", 40: "b", 51: "", 60: "c", 61: ""} {
		got := ""
		for _, p := range periods {
			for _, r := range p.Needs(time.Unix(at, 0)) {
				got += r.Code
			}
		}
		if got != want {
			t.Errorf("time %d needs the codes %q, want %q", at, got, want)
		}
	}
}

package usage

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/console/web"
)

func TestChartShowsRatesAndSkipsTheReturnOfAMember(t *testing.T) {
	var h history
	var points []point
	start := time.Unix(1000, 0)
	for i, s := range []struct {
		requests uint64
		missing  string
	}{{100, "unreachable"}, {120, "unreachable"}, {9000, ""}, {9040, ""}, {9050, ""}} {
		points = h.add(admintypes.Usage{
			Members: []admintypes.UsageMember{{ID: "1"}, {ID: "2", Error: s.missing}},
			Callers: []counters{{Name: "shop", Requests: s.requests}, {Name: "idle", Requests: 1e6}},
		}, start.Add(time.Duration(i)*2*time.Second))
	}
	got := plot(points, columns()[0])
	want := []series{{web.Caller{Name: "shop"}, "5", "M0.0,50.0h0M200.0,0.0h0L300.0,75.0h0"}}
	if got.Top != "20" || !slices.Equal(got.Series, want) {
		t.Errorf("the chart is %+v, want the top 20 and the series %+v", got, want)
	}
}

func TestHistoryIsBounded(t *testing.T) {
	var h history
	var u admintypes.Usage
	for i := range 2 * maxKept {
		u.Callers = append(u.Callers, counters{Name: fmt.Sprint(i), Requests: 1, Watches: 1})
	}
	var points []point
	for i := range 1000 {
		points = h.add(u, time.Unix(int64(i), 0))
	}
	if kept := len(points[0].values["watches"]); len(points) > 151 || kept != maxKept {
		t.Errorf("got %d points with %d callers, want at most 151 with %d", len(points), kept, maxKept)
	}
	if points = h.add(u, time.Unix(1100, 0)); len(points) != 0 {
		t.Errorf("got %d points after a pause, want none", len(points))
	}
}

package telemetry

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"holdfast.dev/holdfast/internal/base/config"
)

// TestSeriesLikeLibrary: resolved series give the same summaries as go-metrics, which a Metrics
// uses when it has reached its limit.
func TestSeriesLikeLibrary(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var both [2]*Metrics
		for i := range both {
			m, err := New(config.Telemetry{Blocked: []string{"consul.blocked"}}, time.Now, nil)
			if err != nil {
				t.Fatal(err)
			}
			both[i] = m
		}
		for i := range maxSeries {
			both[1].series[seriesID{name: fmt.Sprint(i)}] = &series{}
		}
		for round := range 8 {
			var got [2]string
			for i, m := range both {
				began := time.Now().Add(-time.Duration(round+1) * time.Millisecond)
				m.Count(round, "rpc.query")
				m.Count(1, "blocked.count")
				m.HTTP("GET", "/v1/kv/", began)
				m.HTTP(strings.Repeat("X", maxLabelBytes+1), "/v1/kv/", began)
				if round%3 == 0 {
					m.Since(began, "dns.domain_query", "node", "a b")
				}
				summary, err := m.Summary()
				if err != nil {
					t.Fatal(err)
				}
				data, err := json.Marshal(summary)
				if err != nil {
					t.Fatal(err)
				}
				got[i] = string(data)
			}
			if got[0] != got[1] || !strings.Contains(got[0], "v1.kv._") {
				t.Fatalf("round %d:\n%s\n%s", round, got[0], got[1])
			}
			<-time.After(time.Duration(round) * interval / 3)
		}
		if a, b := len(both[0].series), len(both[1].series); a != 4 || b != maxSeries {
			t.Errorf("%d and %d series are kept", a, b)
		}
	})
}

func TestSeriesDoNotAllocate(t *testing.T) {
	m, err := New(config.Telemetry{}, time.Now, nil)
	if err != nil {
		t.Fatal(err)
	}
	if n := testing.AllocsPerRun(1000, func() {
		m.Count(1, "rpc.query")
		m.HTTP("GET", "/v1/kv/", time.Now())
		m.Since(time.Now(), "dns.domain_query", "node", "a")
	}); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

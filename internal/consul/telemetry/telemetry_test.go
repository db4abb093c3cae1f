package telemetry

import (
	"encoding/json"
	"io"
	"math"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	metrics "github.com/hashicorp/go-metrics"
	"github.com/prometheus/client_golang/prometheus"

	"holdfast.dev/holdfast/internal/base/config"
)

// text returns what Prometheus gets.
func text(t *testing.T, m *Metrics) string {
	t.Helper()
	w := httptest.NewRecorder()
	m.Text().ServeHTTP(w, httptest.NewRequest("GET", "/", nil))
	data, err := io.ReadAll(w.Result().Body)
	if err != nil || w.Code != 200 {
		t.Fatal(w.Code, err)
	}
	return string(data)
}

// TestForms: both forms have the same metrics under Consul's names. The tests of this package are not parallel, because a process has one set of
// metrics for the gossip library.
func TestForms(t *testing.T) {
	host, err := os.Hostname()
	if err != nil {
		t.Fatal(err)
	}
	now := time.Unix(1000, 0)
	others := prometheus.NewRegistry()
	others.MustRegister(prometheus.NewGauge(prometheus.GaugeOpts{Name: "of_another_kind"}))
	gather := func() []prometheus.Gatherer { return []prometheus.Gatherer{others} }
	for _, c := range []struct {
		config       config.Telemetry
		text, absent []string // for Prometheus
		json         []string
	}{
		{
			config.Telemetry{Retention: time.Hour, DisableHostname: true},
			[]string{"\nconsul_server_isLeader 1\n", "\nconsul_autopilot_healthy NaN\n", "\nconsul_client_rpc_failed 0\n", "\nconsul_client_rpc 2\n", "\nof_another_kind 0\n",
				"\nconsul_api_http_sum{method=\"GET\",path=\"v1.kv._\"} 1500\n", "\nconsul_api_http_count{method=\"GET\",path=\"v1.agent.self\"} 1\n",
				"\nconsul_serf_member_join{network=\"lan\"} 1\n", "\nconsul_runtime_num_goroutines "},
			[]string{strings.ReplaceAll(host, "-", "_")},
			[]string{`"Gauges":[`, `{"Name":"consul.server.isLeader","Value":1,"Labels":{}}`, `"Name":"consul.client.rpc"`, `"Points":[]`, `"Labels":{"method":"GET","path":"v1.kv._"}`},
		},
		{
			config.Telemetry{Retention: time.Hour, Prefix: "agents"},
			[]string{"\nagents_" + strings.NewReplacer("-", "_", ".", "_").Replace(host) + "_server_isLeader 1\n", "\nagents_client_rpc 2\n"},
			[]string{"consul_"},
			[]string{`"agents.` + host + `.server.isLeader"`},
		},
		{
			config.Telemetry{Retention: time.Hour, DisableHostname: true, Allowed: []string{"consul.client"}, Blocked: []string{"consul.client.rpc.failed"}, OnlyAllowed: true},
			[]string{"\nconsul_client_rpc 2\n"}, []string{"isLeader", "failed", "serf"}, []string{`"Name":"consul.client.rpc"`},
		},
	} {
		m, err := New(c.config, func() time.Time { return now }, gather)
		if err != nil {
			t.Fatal(err)
		}
		m.Count(0, "client.rpc.failed")
		m.Count(1, "client.rpc")
		m.Count(1, "client.rpc")
		m.Gauge(1, "server.isLeader")
		m.Gauge(math.NaN(), "autopilot.healthy")
		m.HTTP("GET", "/v1/kv/", now.Add(-1500*time.Millisecond))
		m.HTTP("GET", "/v1/agent/self", now)
		m.Runtime()
		metrics.IncrCounterWithLabels([]string{"serf", "member", "join"}, 1, []metrics.Label{{Name: "network", Value: "lan"}})
		got := text(t, m)
		for _, line := range c.text {
			if !strings.Contains(got, line) {
				t.Errorf("%+v: no %q in\n%s", c.config, line, got)
			}
		}
		for _, part := range c.absent {
			if strings.Contains(got, part) {
				t.Errorf("%+v: %q in\n%s", c.config, part, got)
			}
		}
		summary, err := m.Summary()
		if err != nil {
			t.Fatal(err)
		}
		data, err := json.Marshal(summary)
		if err != nil {
			t.Fatal(err)
		}
		for _, part := range c.json {
			if !strings.Contains(string(data), part) {
				t.Errorf("%+v: no %s in %s", c.config, part, data)
			}
		}
	}
}

// TestOff: without a retention time there is nothing for Prometheus, and the JSON form is there.
func TestOff(t *testing.T) {
	m, err := New(config.Telemetry{}, time.Now, nil)
	if err != nil {
		t.Fatal(err)
	}
	if m.Text() != nil {
		t.Error("there is a text")
	}
	if _, err := m.Summary(); err != nil {
		t.Error(err)
	}
}

package consulagent_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestMetrics: a server and a client agent have the metrics of their kind, with values that fit what happened. When the server is gone, the
// client's metrics say so.
func TestMetrics(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	runs := make([]*testAgent, 2)
	for i, name := range []string{"server", "client"} {
		m := inprocess.NewConsul(t, name)
		c := m.Config
		c.Consul.Telemetry.Retention, c.Consul.Telemetry.DisableHostname = time.Hour, true
		if i > 0 {
			c.Consul.DNS = []string{inprocess.Address(t)}
			c.Consul.Bootstrap, c.Consul.Server, c.Consul.Retry = false, false, []string{runs[0].Config.Consul.Gossip}
		}
		runs[i] = &testAgent{m}
		runs[i].Start()
	}
	server, client := runs[0], runs[1]
	client.ask(t, "PUT", "kv/secret-name", "x")
	client.ask(t, "GET", "kv/secret-name", "")
	names := &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, client.Config.Consul.DNS[0])
	}}
	testkit.Until(t, "the client's node is in the catalog", func() bool {
		_, err := names.LookupHost(t.Context(), "client.node.consul.")
		return err == nil
	})

	server.ask(t, "PUT", "agent/service/register", `{"Name":"web","Port":80}`)

	awaitMetrics := func(r *testAgent, what string, patterns ...string) string {
		t.Helper()
		var text string
		testkit.Eventually(t, what, func() error { // values are reported every few seconds
			text = r.ask(t, "GET", "agent/metrics?format=prometheus", "")
			missing := slices.DeleteFunc(slices.Clone(patterns), func(p string) bool { return regexp.MustCompile("(?m)^" + p + "$").MatchString(text) })
			if len(missing) > 0 {
				return fmt.Errorf("want %q in:\n%s", missing, text)
			}
			return nil
		})
		return text
	}
	text := awaitMetrics(server, "the server's metrics are there",
		`consul_server_isLeader 1`, `consul_raft_state_leader 1`, `consul_raft_applied_index [1-9]\d*`, `consul_raft_apply [1-9]\d*`,
		`consul_autopilot_healthy 1`, `consul_autopilot_failure_tolerance 0`, `consul_members_servers\{datacenter="dc1"\} 1`, `consul_members_clients\{datacenter="dc1"\} 1`,
		`consul_state_kv_entries\{datacenter="dc1"\} 1`, `consul_state_nodes\{datacenter="dc1"\} 2`, `consul_state_services\{datacenter="dc1"\} 2`,
		`consul_state_service_instances\{datacenter="dc1"\} 2`, `consul_kvs_apply_count 1`, `consul_rpc_request [1-9]\d*`, `consul_rpc_request_error \d+`, `consul_rpc_query [1-9]\d*`,
		`consul_catalog_register_count [1-9]\d*`, `consul_api_http_count\{method="PUT",path="v1.agent.service.register"\} 1`,
		`holdfast_needs\{reason="no-quorum"\} 0`, `etcd_disk_wal_fsync_duration_seconds_count [1-9]\d*`, `go_goroutines \d+`)
	if strings.Contains(text, "consul_client_rpc") || strings.Contains(text, "secret-name") {
		t.Errorf("the server has metrics of a client, or names of keys:\n%s", text)
	}
	text = awaitMetrics(client, "the client's metrics are there", `consul_client_rpc [1-9]\d*`, `consul_client_rpc_failed \d+`, `holdfast_needs\{reason="no-servers"\} 0`,
		`consul_api_http_count\{method="PUT",path="v1.kv._"\} 1`, `consul_dns_domain_query_count\{node="client"\} [1-9]\d*`, `consul_runtime_alloc_bytes [\d.e+]+`)
	if strings.Contains(text, "isLeader") || strings.Contains(text, "secret-name") {
		t.Errorf("the client has metrics of a server, or names of keys:\n%s", text)
	}
	var summary struct {
		Timestamp         string
		Gauges            []struct{ Name string }
		Counters, Samples []struct {
			Name  string
			Count int
		}
	}
	check(t, json.Unmarshal([]byte(client.ask(t, "GET", "agent/metrics", "")), &summary))
	if summary.Timestamp == "" || len(summary.Gauges) == 0 || len(summary.Samples) == 0 {
		t.Errorf("%+v", summary)
	}
	server.Stop()
	awaitMetrics(client, "the client says that it has lost its servers", `holdfast_needs\{reason="no-servers"\} 1`)
}

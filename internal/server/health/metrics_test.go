package health_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	dto "github.com/prometheus/client_model/go"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.yaml.in/yaml/v4"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// watched are queries of etcd's alert rules and of the usual dashboards, each with the expected change of its result in TestMetricsOfAlerts.
var watched = []struct {
	ask   string
	moves bool // it grows under load, when a member stops, or when the quorum is lost; otherwise it is only there
}{
	{`etcd_server_has_leader == 0`, false},
	{`rate(etcd_server_leader_changes_seen_total[15m])`, true},
	{`rate(grpc_server_handled_total{grpc_code="OK", grpc_type="unary", grpc_service="etcdserverpb.KV", grpc_method="Put"}[5m])`, true},
	{`rate(grpc_server_handled_total{grpc_code="Unavailable", grpc_method="Range"}[5m])`, true},
	{`rate(grpc_server_started_total{grpc_type="unary", grpc_method="Put"}[5m])`, true},
	{`grpc_server_started_total{grpc_service="etcdserverpb.Watch", grpc_type="bidi_stream"} - grpc_server_handled_total{grpc_service="etcdserverpb.Watch", grpc_type="bidi_stream"}`, false},
	{`grpc_server_started_total{grpc_service="etcdserverpb.Lease", grpc_type="bidi_stream"} - grpc_server_handled_total{grpc_service="etcdserverpb.Lease", grpc_type="bidi_stream"}`, false},
	{`rate(grpc_server_msg_received_total{grpc_method="Put"}[5m])`, true},
	{`rate(grpc_server_msg_sent_total{grpc_method="Put"}[5m])`, true},
	{`histogram_quantile(0.99, rate(grpc_server_handling_seconds_bucket{grpc_method="Put", grpc_type="unary"}[5m]))`, true},
	{`histogram_quantile(0.99, rate(etcd_network_peer_round_trip_time_seconds_bucket[5m])) by (To)`, true},
	{`rate(etcd_network_peer_sent_failures_total[2m]) by (To)`, true},
	{`rate(etcd_network_peer_received_failures_total[2m]) by (From)`, false},
	{`rate(etcd_network_peer_sent_bytes_total[5m]) by (To)`, true},
	{`rate(etcd_network_peer_received_bytes_total[5m]) by (From)`, true},
	{`rate(etcd_network_client_grpc_sent_bytes_total[5m])`, true},
	{`rate(etcd_network_client_grpc_received_bytes_total[5m])`, true},
	{`rate(etcd_server_proposals_failed_total[15m])`, true},
	{`rate(etcd_server_proposals_committed_total[5m])`, true},
	{`rate(etcd_server_proposals_applied_total[5m])`, true},
	{`etcd_server_proposals_pending`, false},
	{`rate(etcd_server_heartbeat_send_failures_total[5m])`, false},
	{`rate(etcd_server_slow_apply_total[5m])`, false},
	{`rate(etcd_server_slow_read_indexes_total[5m])`, true},
	{`rate(etcd_server_read_indexes_failed_total[5m])`, true},
	{`histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket[5m]))`, true},
	{`histogram_quantile(0.99, rate(etcd_disk_backend_commit_duration_seconds_bucket[5m]))`, true},
	{`etcd_mvcc_db_total_size_in_bytes / etcd_server_quota_backend_bytes > 0.95`, false},
	{`etcd_mvcc_db_total_size_in_use_in_bytes > 104857600`, false},
	{`etcd_debugging_mvcc_db_total_size_in_bytes`, false},
	{`etcd_debugging_mvcc_keys_total`, true},
	{`etcd_mvcc_put_total`, true},
	{`holdfast_needs{reason="member-silent"}`, true},
	{`holdfast_needs{reason="cut-off"}`, true},
	{`holdfast_storage_cache_bytes + holdfast_storage_cache_hits_total + holdfast_storage_cache_misses_total`, false},
	{`holdfast_storage_compaction_debt_bytes + holdfast_storage_l0_sublevels + holdfast_storage_write_stalls_total`, false},
	{`holdfast_storage_blob_bytes + holdfast_storage_blob_garbage_bytes`, false},
	{`holdfast_ca_size_bytes`, false},
	{`holdfast_store_reclaimable_bytes`, false},
	{`holdfast_keyspace_size_bytes{keyspace="consul-kv"}`, false},
	{`process_resident_memory_bytes`, false},
	{`rate(process_cpu_seconds_total[5m])`, false},
	{`process_open_fds / process_max_fds`, false},
	{`go_goroutines`, false},
}

// question is one metric of an expression and the labels that it is asked by.
type question struct {
	name   string
	labels map[string]string
}

var (
	selector  = regexp.MustCompile(`\b((?:etcd|grpc|process|go|holdfast)_\w+)(?:\{([^}]*)\})?`)
	matcher   = regexp.MustCompile(`(\w+)="([^"]*)"`)
	labelList = regexp.MustCompile(`by \([^)]*\)`)
	grouping  = regexp.MustCompile(`by \((\w+)\)`)
)

func questions(expr string) (out []question) {
	for _, m := range selector.FindAllStringSubmatch(expr, -1) {
		if strings.Contains(expr, m[1]+"=") { // a label
			continue
		}
		q := question{m[1], map[string]string{}}
		for _, l := range matcher.FindAllStringSubmatch(m[2], -1) {
			q.labels[l[1]] = l[2]
		}
		if by := grouping.FindStringSubmatch(expr); by != nil {
			q.labels[by[1]] = ""
		}
		out = append(out, q)
	}
	return out
}

// value sums what answers q; ok is false if nothing does.
func (q question) value(families map[string]*dto.MetricFamily) (sum float64, ok bool) {
	f := families[strings.TrimSuffix(q.name, "_bucket")]
	if f == nil || strings.HasSuffix(q.name, "_bucket") != (f.GetType() == dto.MetricType_HISTOGRAM) {
		return 0, false
	}
	for _, m := range f.Metric {
		labels := map[string]string{}
		for _, l := range m.Label {
			labels[l.GetName()] = l.GetValue()
		}
		match := true
		for name, want := range q.labels {
			got, exists := labels[name]
			match = match && exists && (want == "" || got == want)
		}
		if match {
			ok = true
			sum += m.GetCounter().GetValue() + m.GetGauge().GetValue() + float64(m.GetHistogram().GetSampleCount())
		}
	}
	return sum, ok
}

// shipped returns the queries of our own alert rules and dashboard.
func shipped(t *testing.T) (queries []string) {
	t.Helper()
	text, err := os.ReadFile("../../../deploy/prometheus/alerts.yaml")
	testkit.Check(t, err)
	var rules struct {
		Groups []struct{ Rules []struct{ Expr string } }
	}
	testkit.Check(t, yaml.Unmarshal(text, &rules))
	for _, g := range rules.Groups {
		for _, r := range g.Rules {
			queries = append(queries, r.Expr)
		}
	}
	text, err = os.ReadFile("../../../deploy/grafana/holdfast.json")
	testkit.Check(t, err)
	var dashboard struct {
		Panels []struct{ Targets []struct{ Expr string } }
	}
	testkit.Check(t, json.Unmarshal(text, &dashboard))
	for _, p := range dashboard.Panels {
		for _, x := range p.Targets {
			queries = append(queries, x.Expr)
		}
	}
	if len(queries) < 30 {
		t.Fatalf("%d queries", len(queries))
	}
	return queries
}

// TestMetricsOfAlerts evaluates the queries of etcd's alert rules and dashboards, and of ours, on a follower, before and after the other members stop one by
// one.
func TestMetricsOfAlerts(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	members := inprocess.NewEtcd(t, 3, func(_ int, c *config.Config) { c.Web.MetricsLevel = "extensive" })
	inprocess.Start(members...)
	lead := inprocess.Settle(members...)
	i := slices.IndexFunc(members, func(m *inprocess.Member) bool { return m != lead })
	m := members[i]
	cl := inprocess.Dial(t, m)
	inprocess.Put(t, cl, "before", "v")
	var before map[string]*dto.MetricFamily
	testkit.Until(t, "the member has heard from the others", func() bool {
		before = m.Scrape()
		silent, exists := question{"holdfast_needs", map[string]string{"reason": "member-silent"}}.value(before)
		return exists && silent == 0
	})

	resp, err := http.Get(m.Config.Advertise.Client[0].String() + "/holdfast/v1/status") // it asks the others
	testkit.Check(t, err)
	testkit.Check(t, resp.Body.Close())
	lead.Stop()
	for _, name := range []string{"a", "b", "c"} {
		inprocess.Put(t, cl, name, "v")
		inprocess.WantKey(t, cl, name, "v")
	}
	for _, other := range members {
		if other != m {
			other.Stop()
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	if _, err := cl.Put(ctx, "without a quorum", "v"); err == nil {
		t.Fatal("a member alone has written")
	}
	direct, err := grpc.NewClient(m.Config.Listen.Client[0].Host, grpc.WithTransportCredentials(insecure.NewCredentials()))
	testkit.Check(t, err)
	defer direct.Close()
	// The etcd client would repeat this read until its deadline.
	if _, err := pb.NewKVClient(direct).Range(inprocess.Context(t), &pb.RangeRequest{Key: []byte("a")}); err == nil {
		t.Fatal("a member alone answers a linearizable read")
	}
	after := m.Scrape()
	all := watched
	for _, ask := range shipped(t) {
		if strings.Contains(ask, "holdfast_backup_") || strings.Contains(ask, "holdfast_certificate_") || strings.Contains(ask, "no-servers") || strings.Contains(ask, "holdfast_standby_") {
			continue // this cluster has neither, and no Consul agents or standbys: those have tests of their own
		}
		all = append(all, struct {
			ask   string
			moves bool
		}{labelList.ReplaceAllString(ask, ""), false})
	}
	for _, w := range all {
		asked := questions(w.ask)
		if len(asked) == 0 {
			t.Errorf("%s asks for nothing", w.ask)
		}
		for _, q := range asked {
			testkit.Eventually(t, "the metrics answer "+w.ask, func() error {
				was, _ := q.value(before)
				is, ok := q.value(after)
				if ok && (!w.moves || is > was) {
					return nil
				}
				after = m.Scrape()
				return fmt.Errorf("%s (exists: %t) went from %v to %v", q.name, ok, was, is)
			})
		}
	}
}

package health

import (
	"log/slog"
	"slices"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/problem"
	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/tracing"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/storage"
)

// memberMetrics exports metrics for the Raft log, the state and the peer connections under etcd's
// names, so that etcd's dashboards and alert rules work unchanged. Metrics that do not apply to
// Holdfast are omitted and listed in docs/compat/etcd.md. The API metrics are in package etcdapi.
type memberMetrics struct {
	logSync     prometheus.Histogram
	commit      prometheus.Histogram
	slowApplies prometheus.Counter
	roundTrips  *prometheus.HistogramVec
}

// diskBuckets returns etcd's buckets for disk latencies: 1 ms to 8 s.
func diskBuckets() []float64 { return prometheus.ExponentialBuckets(0.001, 2, 14) }

func newMemberMetrics() *memberMetrics {
	return &memberMetrics{
		logSync: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "etcd_disk_wal_fsync_duration_seconds", Help: "The latency of writing and syncing the Raft log, which must complete before a write is acknowledged.", Buckets: diskBuckets()}),
		commit: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "etcd_disk_backend_commit_duration_seconds", Help: "The latency of applying a batch of entries and writing it to the storage engine.", Buckets: diskBuckets()}),
		slowApplies: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "etcd_server_slow_apply_total", Help: "The total number of batches that took longer than expected to apply."}),
		roundTrips: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "etcd_network_peer_round_trip_time_seconds", Help: "The round-trip time of requests to other members.", Buckets: prometheus.ExponentialBuckets(0.0001, 2, 16)}, []string{"To"}),
	}
}

// ObserveSync records the duration of a log sync.
func (m *Monitor) ObserveSync(took time.Duration) { m.metrics.logSync.Observe(took.Seconds()) }

// Register adds the member's metrics to r.
func (m *Monitor) Register(r *prometheus.Registry) error {
	for _, c := range []prometheus.Collector{m.metrics.logSync, m.metrics.commit, m.metrics.slowApplies, m.metrics.roundTrips, Collector(m.collect)} {
		if err := r.Register(c); err != nil {
			return err
		}
	}
	return nil
}

// Collector is a prometheus.Collector that computes its metrics on each scrape.
type Collector func(MetricWriter)

// Describe implements prometheus.Collector. Describe sends no descriptors, because the set of
// metrics varies.
func (Collector) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (c Collector) Collect(out chan<- prometheus.Metric) { c(MetricWriter{out}) }

func (m *Monitor) collect(w MetricWriter) {
	s, c := m.Replica.Status(), m.Core.Counters()
	w.counter("etcd_server_leader_changes_seen_total", "The number of leader changes seen.", s.LeaderChanges)
	w.counter("etcd_server_heartbeat_send_failures_total", "The total number of heartbeats that this member sent late as leader.", s.Counters.LateHeartbeats)
	w.Gauge("etcd_server_proposals_pending", "The current number of proposals waiting to be committed.", float64(c.Pending))
	w.counter("etcd_server_proposals_failed_total", "The total number of proposals that failed or timed out.", uint64(c.FailedProposals))
	w.counter("etcd_server_slow_read_indexes_total", "The total number of read index requests that took longer than 500 ms or failed.", uint64(c.SlowReads))
	w.counter("etcd_server_read_indexes_failed_total", "The total number of failed read index requests.", uint64(c.FailedReads))
	w.Gauge("etcd_disk_wal_write_bytes_total", "The total number of bytes written to the Raft log.", float64(s.Counters.AppendBytes))
	w.Gauge("etcd_debugging_mvcc_watcher_total", "The current number of open watches.", float64(c.Watchers))
	collectKeys(w, m.Data.Keys())
	m.collectStore(w)
	collectQuotaRefusals(w, m.Core.Prefixes.QuotaRefusals())
	m.collectPeers(w)
	m.collectCertificates(w)
	collectRefusals(w, m.Record.Refusals())
	collectExports(w, m.Exports.Status(), m.Env.Now())
	if status := m.latest.Load(); status != nil {
		collectStatus(w, status)
	}
	if s.Self {
		if p := m.Backups.Progress(); !p.State.IsZero() {
			w.Gauge("holdfast_backup_state_timestamp_seconds", "Unix time of the latest scheduled full backup. Reported by the leader.", float64(p.State.Unix()))
			w.Gauge("holdfast_backup_covered_timestamp_seconds", "Unix time up to which all writes can be restored. Reported by the leader.", float64(max(p.Covered.Unix(), p.State.Unix())))
		}
	}
}

func (m *Monitor) collectStore(w MetricWriter) {
	engine, s := m.Core.Storage(mvcc.SpaceEtcd)
	w.Gauge("etcd_debugging_mvcc_db_total_size_in_bytes", "The database size on disk in bytes, for dashboards that predate etcd_mvcc_db_total_size_in_bytes.", float64(max(engine.DiskBytes, s.Bytes)))
	r := m.Replica.Status()
	w.Flag("holdfast_state_repairing", "Whether this member's state is corrupt and is being replaced with a copy from another member.", !r.RepairSince.IsZero())
	w.counter("holdfast_state_repairs_total", "The total number of times that a corrupt state was replaced since the member started.", r.Counters.Repairs)
	w.counter("holdfast_slow_disk_operations_total", "The total number of storage engine disk operations that took longer than a second.", uint64(engine.SlowOperations))
	collectEngine(w, engine)
	for _, id := range mvcc.Spaces() {
		_, space := m.Core.Storage(id)
		w.Gauge("holdfast_keyspace_size_bytes", "The logical size of a keyspace, including its history. The quota counts only the keyspace etcd.", float64(space.Bytes), "keyspace", id.Name())
		if id == mvcc.SpaceCA {
			w.Gauge("holdfast_ca_size_bytes", "The logical size of the certificate records and the other data of the CAs.", float64(space.Bytes))
		}
	}
	w.Gauge("holdfast_store_reclaimable_bytes", "The logical size of the history that is compacted when a write would exceed the quota.", float64(m.Core.Alarms.Reclaimable()))
	w.Gauge("etcd_debugging_mvcc_keys_total", "The current number of keys in the store.", float64(s.Keys))
	w.Gauge("etcd_debugging_mvcc_compact_revision", "The revision of the last compaction.", float64(s.Compacted))
	w.counter("etcd_mvcc_put_total", "The total number of puts applied by this member, including puts in transactions.", s.Puts)
	w.counter("etcd_mvcc_delete_total", "The total number of key or range deletions applied by this member, including deletions in transactions.", s.Deletes)
}

// collectEngine sends the statistics of the storage engine. Its counters restart at zero when the
// state is replaced.
func collectEngine(w MetricWriter, m storage.Metrics) {
	w.Gauge("holdfast_storage_cache_bytes", "The size of the blocks in the storage engine's cache.", float64(m.CacheBytes))
	w.counter("holdfast_storage_cache_hits_total", "The total number of blocks that were found in the storage engine's cache.", uint64(m.CacheHits))
	w.counter("holdfast_storage_cache_misses_total", "The total number of blocks that were not found in the storage engine's cache.", uint64(m.CacheMisses))
	w.Gauge("holdfast_storage_compaction_debt_bytes", "The estimated number of bytes that the storage engine must rewrite to clear its compaction backlog.", float64(m.CompactionDebtBytes))
	w.Gauge("holdfast_storage_l0_sublevels", "The number of overlapping layers of flushed files that are waiting for compaction.", float64(m.L0Sublevels))
	w.counter("holdfast_storage_write_stalls_total", "The total number of times that writes had to wait for a flush or a compaction.", uint64(m.WriteStalls))
	w.Gauge("holdfast_storage_blob_bytes", "The size of the blob files, which hold large values.", float64(m.BlobBytes))
	w.Gauge("holdfast_storage_blob_garbage_bytes", "The size of the values in blob files that are no longer referenced.", float64(m.BlobGarbageBytes))
}

// collectPeers sends metrics about the other members. As in etcd, the labels are hexadecimal member
// IDs.
func (m *Monitor) collectPeers(w MetricWriter) {
	local := strconv.FormatUint(m.MemberID(), 16)
	for _, p := range m.Replica.Status().Peers {
		id := strconv.FormatUint(p.ID, 16)
		w.Gauge("etcd_network_known_peers", "The current number of known peers.", 1, "Local", local, "Remote", id)
		w.Flag("etcd_network_active_peers", "The current number of active peer connections.", !p.ActiveSince.IsZero(), "Local", local, "Remote", id)
		w.counter("etcd_network_disconnected_peers_total", "The total number of disconnections from a peer.", p.Disconnects, "Local", local, "Remote", id)
		w.counter("etcd_network_peer_sent_bytes_total", "The total number of bytes sent to peers.", p.SentBytes, "To", id)
		w.counter("etcd_network_peer_received_bytes_total", "The total number of bytes received from peers.", p.ReceivedBytes, "From", id)
		w.counter("etcd_network_peer_sent_failures_total", "The total number of messages that could not be sent to a peer.", p.Dropped, "To", id)
		w.counter("etcd_network_peer_received_failures_total", "The total number of connections closed because a peer sent invalid data.", p.ReceiveFailures, "From", id)
		if c := m.contacts.of(p.ID); c.probed {
			w.Flag("holdfast_member_answers", "Whether another member responded to this member's last health probe, which is sent every few seconds.", c.answers, "member_id", id)
		}
	}
}

func (m *Monitor) collectCertificates(w MetricWriter) {
	seen := map[[2]string]time.Time{}
	for _, c := range m.certificates() {
		key := [2]string{c.Side, c.Use}
		if at, ok := seen[key]; !ok || c.NotAfter.Before(at) {
			seen[key] = c.NotAfter
		}
	}
	for key, at := range seen {
		w.Gauge("holdfast_certificate_expiry_timestamp_seconds", "Unix time at which this member's certificate expires.",
			float64(at.Unix()), "side", key[0], "use", key[1])
	}
}

// MetricWriter sends values as metrics. Labels are passed as alternating names and values.
type MetricWriter struct{ out chan<- prometheus.Metric }

func (w MetricWriter) counter(name, help string, v uint64, labels ...string) {
	w.write(prometheus.CounterValue, name, help, float64(v), labels)
}

// Flag sends a gauge that is 1 if set is true, and otherwise 0.
func (w MetricWriter) Flag(name, help string, set bool, labels ...string) {
	w.Gauge(name, help, map[bool]float64{true: 1}[set], labels...)
}

// Gauge sends a gauge.
func (w MetricWriter) Gauge(name, help string, v float64, labels ...string) {
	w.write(prometheus.GaugeValue, name, help, v, labels)
}

func (w MetricWriter) write(t prometheus.ValueType, name, help string, v float64, labels []string) {
	var names, values []string
	for i := 0; i+1 < len(labels); i += 2 {
		names, values = append(names, labels[i]), append(values, labels[i+1])
	}
	desc := prometheus.NewDesc(name, help, names, nil)
	metric, err := prometheus.NewConstMetric(desc, t, v, values...)
	if err != nil {
		metric = prometheus.NewInvalidMetric(desc, err)
	}
	w.out <- metric
}

// Machine returns the member's state machine, instrumented with metrics and traces.
func (m *Monitor) Machine() replica.Machine {
	return timedMachine{m.Core, time.Duration(m.Config.Checks.WarnApply), m.Log, m.metrics, m.Tracer}
}

// timedMachine measures how long applying entries takes, and logs slow calls.
type timedMachine struct {
	*core.Core
	limit   time.Duration
	log     *slog.Logger
	metrics *memberMetrics
	tracer  *tracing.Tracer // may be nil
}

// Apply implements replica.Machine.
func (m timedMachine) Apply(entries []replica.Entry) ([]replica.Decision, error) {
	start := time.Now()
	decisions, err := m.Core.Apply(entries)
	took := time.Since(start)
	m.metrics.commit.Observe(took.Seconds())
	if m.tracer != nil && err == nil {
		m.tracer.Applied(entries[0].Index, entries[len(entries)-1].Index, start, start.Add(took))
	}
	if took > m.limit {
		m.metrics.slowApplies.Inc()
		m.log.Warn("apply request took too long", "took", took, "expected-duration", m.limit, "entries", len(entries))
	}
	return decisions, err
}

// collectKeys sends the metrics of a data directory's keys.
func collectKeys(w MetricWriter, keys *datadir.Keys) {
	s := keys.State()
	up := !slices.ContainsFunc(s.Problems, func(p admintypes.SealProblem) bool {
		return p.Reason == problem.KeyProviderUnavailable.Reason || p.Reason == problem.KEKSourceMismatch.Reason
	})
	var stale int64
	if s.Reencryption != nil {
		stale = s.Reencryption.Bytes
	}
	w.Flag("holdfast_seal_source_up", "Whether every configured key encryption key opened the keyring in the latest test.", up)
	w.Gauge("holdfast_seal_generation", "The generation of the data keys that encrypt new files.", float64(s.Generation))
	w.Gauge("holdfast_seal_stale_bytes", "The size of the files that are still encrypted with previous data keys.", float64(stale))
}

func collectRefusals(w MetricWriter, s audit.RefusalStats) {
	w.counter("holdfast_audit_refusals_total", "The total number of refused requests, logins and handshakes.", s.Total)
	w.counter("holdfast_audit_refusals_summarized_total", "The total number of refusals that the audit log counted in summaries instead of recording them individually.", s.Summarized)
	w.Gauge("holdfast_audit_refusal_bytes", "The space that refusals occupy in the audit log.", float64(s.Bytes))
	w.Gauge("holdfast_audit_refusal_limit_bytes", "The space that refusals can occupy in the audit log.", float64(s.Limit))
}

package node

import (
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

// memberMetrics measures the log, the state and the connections with etcd's names, so that etcd's dashboards and alert rules work
// unchanged. Metrics that have no meaning here are left out: docs/compat/etcd.md lists them. The numbers of the API are in etcdapi.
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
			Name: "etcd_disk_wal_fsync_duration_seconds", Help: "How long syncs of the log took: nothing is acknowledged before.", Buckets: diskBuckets()}),
		commit: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "etcd_disk_backend_commit_duration_seconds", Help: "How long it took to apply a batch of entries and write it to the storage engine.", Buckets: diskBuckets()}),
		slowApplies: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "etcd_server_slow_apply_total", Help: "Batches of entries that took longer to apply than expected."}),
		roundTrips: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "etcd_network_peer_round_trip_time_seconds", Help: "How long other members took to answer.", Buckets: prometheus.ExponentialBuckets(0.0001, 2, 16)}, []string{"To"}),
	}
}

// applied counts one call of Machine.Apply.
func (m *memberMetrics) applied(took time.Duration, slow bool) {
	m.commit.Observe(took.Seconds())
	if slow {
		m.slowApplies.Inc()
	}
}

func (m *memberMetrics) register(r *prometheus.Registry, numbers memberNumbers) error {
	for _, c := range []prometheus.Collector{m.logSync, m.commit, m.slowApplies, m.roundTrips, numbers} {
		if err := r.Register(c); err != nil {
			return err
		}
	}
	return nil
}

// memberNumbers collects what the parts count, when somebody asks for metrics.
type memberNumbers struct {
	self  *self
	core  *core.Core
	needs *needCounts
}

// Describe implements prometheus.Collector. It sends nothing, because the metrics depend on the members.
func (m memberNumbers) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (m memberNumbers) Collect(out chan<- prometheus.Metric) {
	e := metricWriter{out}
	s, c := m.self.replica.Status(), m.core.Counters()
	e.counter("etcd_server_leader_changes_seen_total", "The number of leader changes seen.", s.LeaderChanges)
	e.counter("etcd_server_heartbeat_send_failures_total", "Heartbeats of this leader that were late.", s.Counters.LateHeartbeats)
	e.gauge("etcd_server_proposals_pending", "Requests that wait for the log.", float64(c.Pending))
	e.counter("etcd_server_proposals_failed_total", "Requests that the log did not answer, or not in time.", uint64(c.FailedProposals))
	e.counter("etcd_server_slow_read_indexes_total", "Rounds of linearizable reads that took longer than half a second, or failed.", uint64(c.SlowReads))
	e.counter("etcd_server_read_indexes_failed_total", "Rounds of linearizable reads that failed.", uint64(c.FailedReads))
	e.gauge("etcd_disk_wal_write_bytes_total", "Bytes written to the log.", float64(s.Counters.AppendBytes))
	e.gauge("etcd_debugging_mvcc_watcher_total", "Watches that are open.", float64(c.Watchers))
	m.collectStore(e)
	m.collectPeers(e)
	m.collectCertificates(e)
	collectExports(e, m.self.exports.Status(), m.self.env.Now())
	m.needs.collect(e)
	if b := m.self.backups; b != nil && s.Self {
		if p := b.Progress(); !p.State.IsZero() {
			e.gauge("holdfast_backup_state_timestamp_seconds", "When the newest whole state was backed up by the schedule, in seconds of Unix time; on the leader.", float64(p.State.Unix()))
			e.gauge("holdfast_backup_covered_timestamp_seconds", "All writes up to this time can be restored, in seconds of Unix time; on the leader.", float64(max(p.Covered.Unix(), p.State.Unix())))
		}
	}
}

func (m memberNumbers) collectStore(e metricWriter) {
	engine, s := m.core.Storage(mvcc.SpaceEtcd)
	e.gauge("etcd_debugging_mvcc_db_total_size_in_bytes", "Bytes on disk, for dashboards older than etcd_mvcc_db_total_size_in_bytes.", float64(max(engine.DiskBytes, s.Bytes)))
	r := m.self.replica.Status()
	e.gauge("holdfast_state_repairing", "Whether this member's state is damaged and is being replaced by that of another member.", truth(!r.RepairSince.IsZero()))
	e.counter("holdfast_state_repairs_total", "Damaged states that were replaced since the member was started.", r.Counters.Repairs)
	e.counter("holdfast_slow_disk_operations_total", "How often a disk operation of the storage engine took longer than a second.", uint64(engine.SlowOperations))
	e.gauge("etcd_debugging_mvcc_keys_total", "Keys in the store.", float64(s.Keys))
	e.gauge("etcd_debugging_mvcc_compact_revision", "The revision of the last compaction.", float64(s.Compacted))
	e.counter("etcd_mvcc_put_total", "Puts that this member has applied, those in transactions too.", s.Puts)
	e.counter("etcd_mvcc_delete_total", "Deletions of a key or a range that this member has applied, those in transactions too.", s.Deletes)
}

// collectPeers sends metrics about the other members. As in etcd, the labels are ids in hexadecimal.
func (m memberNumbers) collectPeers(e metricWriter) {
	local := strconv.FormatUint(m.self.disk.store.Member(), 16)
	for _, p := range m.self.replica.Status().Peers {
		id := strconv.FormatUint(p.ID, 16)
		e.gauge("etcd_network_known_peers", "The current number of known peers.", 1, "Local", local, "Remote", id)
		e.gauge("etcd_network_active_peers", "The current number of active peer connections.", truth(!p.ActiveSince.IsZero()), "Local", local, "Remote", id)
		e.counter("etcd_network_disconnected_peers_total", "Connections to a peer that ended.", p.Disconnects, "Local", local, "Remote", id)
		e.counter("etcd_network_peer_sent_bytes_total", "The total number of bytes sent to peers.", p.SentBytes, "To", id)
		e.counter("etcd_network_peer_received_bytes_total", "The total number of bytes received from peers.", p.ReceivedBytes, "From", id)
		e.counter("etcd_network_peer_sent_failures_total", "Messages to a peer that could not be sent.", p.Dropped, "To", id)
		e.counter("etcd_network_peer_received_failures_total", "Connections given up because of what a peer sent.", p.ReceiveFailures, "From", id)
		if c := m.self.contacts.of(p.ID); c.asked {
			e.gauge("holdfast_member_answers", "Whether another member has answered the last status request of this one, which sends them every few seconds.", truth(c.answers), "member_id", id)
		}
	}
}

func (m memberNumbers) collectCertificates(e metricWriter) {
	seen := map[[2]string]time.Time{}
	for _, c := range m.self.ids.certificates() {
		key := [2]string{c.Side, c.Use}
		if at, ok := seen[key]; !ok || c.NotAfter.Before(at) {
			seen[key] = c.NotAfter
		}
	}
	for key, at := range seen {
		e.gauge("holdfast_certificate_expiry_timestamp_seconds", "When the certificate of this member expires, in seconds of Unix time.",
			float64(at.Unix()), "side", key[0], "use", key[1])
	}
}

func truth(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

// metricWriter sends values as metrics. Labels are pairs of name and value.
type metricWriter struct{ out chan<- prometheus.Metric }

func (w metricWriter) counter(name, help string, v uint64, labels ...string) {
	w.write(prometheus.CounterValue, name, help, float64(v), labels)
}

func (w metricWriter) gauge(name, help string, v float64, labels ...string) {
	w.write(prometheus.GaugeValue, name, help, v, labels)
}

func (w metricWriter) write(t prometheus.ValueType, name, help string, v float64, labels []string) {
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

// Package loadgen generates load against an etcd v3 endpoint and measures the responses. It
// implements `holdfast bench`.
//
// The workloads cover puts, ranges, paginated lists, mixed reads and writes, contended
// compare-and-swap, watch fan-out, leases, TLS handshakes, large values and the request mix of
// Kubernetes, in a closed or open loop. The report contains latency histograms and the resource
// usage of the servers and the generator. The package also provides a no-op gRPC server as a
// baseline.
//
// The caller starts the servers and provides the TLS configuration. See test/bench for comparing
// runs, and test/history for thorough correctness checks.
//
// The measurements follow these rules:
//
//   - Failed requests are never retried. They are counted by kind, and their latency is reported
//     separately.
//   - In an open loop, latency is measured from the scheduled start time, even if the generator is
//     late. A request that cannot start before the run ends counts as failed.
//   - The report excludes the warm-up. A value that cannot be measured is omitted, with a note.
//
// Requests and responses are allocated once per client, because the generator shares a machine with
// the server. The client, shard and stream mutexes are never held at the same time. All keys are
// under Options.Prefix, grouped by workload; see keySpace.
package loadgen

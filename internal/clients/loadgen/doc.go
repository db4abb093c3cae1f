// Package loadgen generates load for an etcd v3 endpoint and measures the answers. `holdfast bench` uses it.
//
// Job: connections, loads (puts, ranges, paged lists, mixed, contended compare-and-swap, watch fan-out, leases, handshakes,
// large values), closed and open loops, histograms of latency, the resources that the server's processes and this one used,
// the report. An empty gRPC server for comparison.
//
// Not its job: starting servers, comparing runs (test/bench), checking answers more thoroughly than each load does (test/history),
// credentials (the caller provides the TLS configuration).
//
// Invariants: a failed request is never repeated. Failures are counted by their kind, and their latency is reported separately. In an open loop
// latency counts from the time at which the request was due, even if the generator was late. A request that could not be started before the end
// counts as failed. The report has no figures of the warm-up. If a figure could not be measured, it is missing and a note says so. Requests and
// answers are allocated once per client, because the generator runs on the same machine as the server.
//
// Lock order: the mutexes here (client, shard, stream) are never held at the same time. Key schema: all keys are below
// Options.Prefix, by load; see keySpace.
package loadgen

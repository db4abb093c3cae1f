// Package telemetry collects the metrics of a Consul agent, using Consul's names and units. The
// package provides the JSON and Prometheus formats of /v1/agent/metrics.
//
// The package applies the configured prefix, host name and filter to metric names. The JSON format
// covers the last minute, and the Prometheus format covers all retained metrics. Measurements come
// from package consulagent and from the gossip library, which reports to the process-wide sink.
// Package consulapi controls access to the metrics.
//
// Each metric has the meaning defined in Consul's documentation. NaN values never appear in the
// JSON format.
package telemetry

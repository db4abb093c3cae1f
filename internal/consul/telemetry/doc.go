// Package telemetry collects the metrics of a Consul agent, using Consul's names and units. It
// provides the two formats of /v1/agent/metrics, JSON and Prometheus.
//
// The package applies the configured prefix, host name and filter to metric names. It keeps the
// last minute in memory for the JSON format, and all retained metrics for Prometheus. Package
// consulagent and the gossip library, which reports to the process-wide sink, decide what is
// measured. Package consulapi decides who may read the metrics.
//
// A metric name is used only with the meaning that Consul's documentation gives it. NaN values
// never appear in the JSON format.
package telemetry

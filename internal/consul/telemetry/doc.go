// Package telemetry holds the metrics of a Consul agent: with Consul's names and units, in the two forms of /v1/agent/metrics.
//
// Job: names with prefix, host name and filter as the configuration has them; the last minute in memory for the JSON form, everything that is
// kept for Prometheus. Not its job: what is measured (consulagent, and the gossip library, which reports to the metrics of its process), and
// who may read it (consulapi).
//
// Invariants: a name is used only with the meaning that Consul's reference gives it. A value that is no number is never in the JSON form.
package telemetry

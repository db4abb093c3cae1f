// Package health exchanges reports between members, and derives the status and the metrics from
// them.
package health

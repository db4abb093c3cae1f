// Package load measures latency, memory and recovery under heavy load. Its tests need an idle
// machine.
package load

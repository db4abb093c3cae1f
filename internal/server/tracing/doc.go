// Package tracing creates OpenTelemetry spans for requests, from the client's call to the member's
// response, and exports them to a collector.
//
// The package creates the span of each call as part of the client's trace (W3C trace context),
// follows the call's proposal through this member's Raft log, and asks the other members to emit
// their spans for the same entry. The package does not inspect the contents of requests. The API
// packages, core and replica report events through their own interfaces, and do no tracing work
// without a Tracer.
//
// A span never contains a key, value, user name or address. A span contains only a method name, a
// log index, IDs and timestamps. Tracing never delays a request: spans that cannot be sent are
// dropped. Members that do not support tracing, or have it disabled, ignore span requests.
//
// Log entries do not carry trace contexts. Instead, each member remembers when its most recent
// entries were synced, committed and applied. When a traced request completes, the member that
// served the request sends the entry's index and the parent span ID to the other members, which add
// their spans to the same trace.
//
// No other lock is acquired while Tracer.mu is held.
package tracing

// Package tracing makes OpenTelemetry spans of requests, from the client's call to the member's answer, and sends them to a collector.
//
// Job: the span of a call, as part of its client's trace (W3C trace context); what becomes of its proposal in this member's log; asking the
// other members for their spans of the same entry; the exporter. Not its job: what a request is about. The edges, core and replica tell it what
// happens and when, by interfaces of their own; without a Tracer they do nothing for it.
//
// Invariants: a span has no key, value, user name or address in it, only the name of a method, an index of the log, ids and times. Nothing here
// delays a request: what cannot be sent is dropped. Members that know no traces, or have them switched off, are asked in vain.
//
// How spans of several members become one trace: an entry of the log does not carry trace contexts. Each member remembers when its newest entries
// were synced, committed and applied. Once a traced request is answered, its member knows the index of its entry, and sends it to the others with
// the id of the span that theirs belong to.
//
// Lock order: Tracer.mu is a leaf.
package tracing

// Package dnsapi answers DNS from the catalog, as Consul does: nodes, services by name and tag, RFC 2782 names, addresses
// and reverse names, over UDP and TCP.
//
// Job: parse names, select healthy instances, build answers that fit, and forward queries for other domains to recursors if there are any.
// Not its job: rights (DNS has no authentication, so everybody who reaches the port may query; the catalog is read as Options.Who), health
// checks, caching, prepared queries, DNSSEC, zone transfers.
//
// Invariants:
//
//   - The catalog answers names below Domain and AltDomain, and reverse names. Queries for other names are refused or forwarded
//     to a recursor.
//   - A UDP answer is not larger than the client accepts, and to other hosts at most 8 KiB. If SRV records do not fit, TC is set,
//     so that the client repeats the query over TCP. If address records do not fit, TC is set only with Options.Truncate.
//   - If an answer is too large, TXT records are omitted first. Then the addresses of SRV targets are, if all SRV records fit
//     without them. Otherwise whole instances are, so that each remaining SRV record has its address.
//   - Concurrent queries and TCP connections are limited. Above the limit, UDP queries are dropped and TCP connections closed.
//   - Reads are stale reads, so DNS works without a leader. If an answer is older than MaxStale, the leader is asked.
//
// Lock order: none.
package dnsapi

// Package dnsapi serves Consul's DNS interface from the catalog, over UDP and TCP. It supports node
// lookups, service lookups by name and tag, RFC 2782 lookups, address names and reverse lookups.
//
// The server parses names, selects healthy instances and builds responses that fit the client's
// size limit. Queries for other domains are forwarded to recursors, if any are configured. DNS has
// no authentication, so any client that can reach the port can send queries. The catalog is read as
// Options.Who. The package does not implement health checks, caching, prepared queries, DNSSEC or
// zone transfers.
//
// # Invariants
//
//   - Names in Domain and AltDomain, and reverse names, are answered from the catalog. Queries for
//     other names are refused or forwarded to a recursor.
//   - A UDP response is never larger than the client accepts, and is at most 8 KiB for remote
//     clients. If SRV records do not fit, TC is set so that the client retries over TCP. If address
//     records do not fit, TC is set only with Options.Truncate.
//   - If a response is too large, TXT records are dropped first. The addresses of SRV targets are
//     dropped next, provided that all SRV records then fit. Otherwise whole instances are dropped,
//     so that each remaining SRV record keeps its address.
//   - Concurrent queries and TCP connections are limited. Above the limit, UDP queries are dropped
//     and TCP connections are closed.
//   - Lookups use stale reads, so DNS works without a leader. If a result is older than MaxStale,
//     the leader is queried.
package dnsapi

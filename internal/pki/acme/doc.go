// Package acme is the ACME server (RFC 8555) of named authorities: programs prove that they hold a name, and get certificates for it.
//
// Job: accounts, orders, the proofs http-01, dns-01 and tls-alpn-01, revocation, external accounts, and when to renew (RFC 9773). Not its
// job: what an authority certifies (authority and its policy), sockets and their limits (listeners, node).
//
// Invariants: everything lives in rows of the cluster, so a client may ask another member for each step. A nonce counts once in the whole
// cluster. A certificate has only names that the same order has proven and the authority's policy allows. A member connects only to ports 80
// and 443 of what the order names, never on loopback or where a cloud serves secrets to a host (reachable), and tells nobody what it read
// there. What strangers can store is bounded, and ends by itself (Clean).
//
// Lock order: none. Key schema: acme/ in SpaceCA, see store.go.
package acme

// Package acme implements an ACME server (RFC 8555) for named CAs. Clients prove control of a name
// and receive certificates for it.
//
// The package handles accounts, orders, the http-01, dns-01 and tls-alpn-01 challenges, revocation,
// external account binding, and renewal information (RFC 9773). Package authority and the CA's
// policy decide what may be certified. Packages listeners and node own the sockets and their
// limits.
//
// All state is stored in replicated rows, so a client may use a different member for each step, and
// a nonce can be used only once in the whole cluster. A certificate contains only names that were
// validated in the same order and that the CA's policy allows. To validate a challenge, a member
// connects only to ports 80 and 443 of the ordered names, never to loopback or cloud metadata
// addresses (see egress), and never discloses the response. The data that unauthenticated
// clients can store is bounded and expires automatically (see Clean).
//
// The package has no lock order. Its keys are under acme/ in SpaceCA; see store.go.
package acme

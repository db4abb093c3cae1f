// Package listeners opens the sockets of a process, each behind a gate of its own, and bounds the web servers behind them.
//
// Job: sockets from URLs, several listeners as one, timeouts and limits of web servers. Not its job: TLS and authentication (authn), the
// content that is served.
//
// Lock order: none. Key schema: none.
package listeners

// Package dockerauthz implements an authorization plugin for Docker Engine. dockerd consults the
// plugin for every request, using JSON over a Unix socket.
//
// The plugin applies per-user rules, and denies TLS clients whose certificate is expired, is
// revoked, or has an unknown revocation status. Package crlwatch tracks revocations. The caller
// creates the socket and loads the files.
//
// The plugin fails closed. Each denial includes a reason, which the Docker client displays.
// Requests without a certificate come from the engine's local socket, and access to that socket is
// already equivalent to root. Requests from the local socket are logged and allowed, even while the
// cluster is unreachable.
package dockerauthz

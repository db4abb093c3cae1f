// Package dockerauthz is an authorization plugin for Docker Engine: dockerd asks it about every request.
//
// Job: dockerd's plugin protocol, which is JSON over a unix socket; refuse TLS clients whose certificate has expired, is revoked, or may not be known
// to be good; rules for each user. Not its job: revocations themselves (revoked), the socket, its permissions and the files (cmd).
//
// Invariants: what cannot be decided is refused, with a reason that docker shows. Requests without a certificate come from the engine's local socket:
// whoever may open it is root anyway, so they pass, also while the cluster is away, and are logged.
//
// Lock order: none.
package dockerauthz

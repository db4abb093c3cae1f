// Package kmsapi serves Kubernetes' KMS v2 in the process of `holdfast kms`: the gRPC service and its socket.
//
// Job: translate. It has no key and stores nothing: it forwards every request to the members of the cluster (Backend).
//
// Not its job: the keys (authority), the client of the members (adminapi), certificates of the process (cmd).
//
// Invariants: only the socket's owner can connect, and a socket on which another process listens is never replaced.
//
// Lock order: none. Key schema: none.
package kmsapi

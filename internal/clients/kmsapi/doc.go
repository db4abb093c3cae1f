// Package kmsapi implements the gRPC service and socket of the Kubernetes KMS v2 plugin that
// `holdfast kms` runs.
//
// The plugin holds no keys and stores nothing. It forwards every request to the cluster through a
// Backend. The caller provides the Backend and manages the plugin's client certificate.
//
// Only the socket's owner can connect. The package never replaces a socket on which another process
// is listening.
package kmsapi

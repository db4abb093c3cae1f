// Package bootstrap creates a member in an empty data directory, as package membership decides.
//
// The package chooses the IDs of a new cluster, finds running members through a join token, peer
// URLs, etcd's discovery service or DNS, and writes the certificates, keys and secret of a
// `holdfast server` member. Under `holdfast etcd`, it also handles etcd's member/ directory
// (Findings.Decide and Creator.AwaitAgreement). Package member creates the log and the state.
//
// A member that crashes while joining resumes with the same identity. A cluster's response is
// accepted only if its root CA matches the token.
package bootstrap

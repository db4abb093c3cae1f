// Package subjects implements the server side of `holdfast access`: it lists everyone who has
// access to a cluster, adds and removes subjects, and explains decisions.
//
// The package stores nothing of its own. An identity is assembled from its subject in package
// access, its certificates and grants in package authority, and the etcd user with its name. Under
// `holdfast etcd`, which has no CA, an identity is an etcd user.
//
// # Invariants
//
//   - Every operation can be repeated after it was interrupted.
//   - A new subject does not give its permissions to existing credentials, unless the request
//     adopts them.
//   - A removal revokes credentials first and deletes the subject last. It succeeds only after a
//     read has found nothing left.
//   - The principals that this package creates are passed only to policy.Decide.
package subjects

// Package adminclient is the HTTP client of Holdfast's administration API.
//
// Client sends a request to the members of a cluster in turn until one answers. KeyClient does the
// same for the KMS keys. Renewer, Lister, Join and Request use the public port, which requires no
// client certificate. Locate finds the cluster of a certificate, including after a failover.
//
// The package does not depend on the store or the server, so programs on hosts can import it. A
// call that needs a type of a higher group is a function next to that type and uses Client.Call or
// Client.Copy; see certlog.FetchCheckpoint and backup.FollowCluster. Routes and bodies belong in
// api/admintypes, handlers in server/adminapi, and flags and client contexts in the commands.
//
// Lock order: Client.mu is a leaf.
package adminclient

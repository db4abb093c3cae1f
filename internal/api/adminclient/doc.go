// Package adminclient is the HTTP client of Holdfast's administration API.
//
// Client sends a request to the members of a cluster in turn until one responds. KeyClient does the
// same for KMS operations. Renewer, CRLClient, Join and Request use the public port, which requires
// no client certificate. Locate finds the cluster that issued a certificate, or its successor after
// a failover.
//
// The package does not depend on the store or the server, so programs on hosts can import it. A
// call that needs a type from a higher layer is defined next to that type and uses Client.Call or
// Client.Copy; see certlog.FetchCheckpoint and backup.FollowCluster. Routes and bodies belong in
// api/admintypes, handlers in server/adminapi, and flags and client contexts in the commands.
//
// Client.mu is a leaf lock.
package adminclient

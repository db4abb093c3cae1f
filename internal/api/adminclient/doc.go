// Package adminclient is the HTTP client of Holdfast's administration API.
//
// Client sends a request to the members of a cluster in turn until one responds. KeyClient does the
// same for KMS operations. Renewer, CRLClient, Join and Request use the public port, which requires
// no client certificate. Locate finds the cluster that issued a certificate, or its successor after
// a failover.
//
// The package does not depend on the store or the server, so programs on hosts can import it.
// Client implements api.Caller, so most routes need no code here. Routes and bodies belong in
// package api, handlers in server/adminapi, and flags and client contexts in the commands.
//
// Client.mu is a leaf lock.
package adminclient

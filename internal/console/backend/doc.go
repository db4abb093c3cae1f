// Package backend connects the pages of the console to a cluster.
//
// Every call goes through the public APIs that the command line uses, with the credentials of the
// console's user. The package has no access to a member's state, so the cluster authorizes and
// audits each call as usual. All errors are faults, so that a page can tell a missing permission
// from an outage.
package backend

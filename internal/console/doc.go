// Package console serves the web console, in one of two ways.
//
// Local is the console of `holdfast ui`. It listens on loopback and acts with the client context of
// the user who started it, so it must keep out other users of the host and other sites in the
// browser. NewAgent returns the console of a Consul agent, which has no permissions of its own and
// passes on the ACL token of each request.
//
// Package web contains the framework, package backend calls the cluster, and each other subpackage
// is one section of pages. See docs/decisions/0150-console.md.
package console

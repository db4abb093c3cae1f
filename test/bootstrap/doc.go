// Package bootstrap tests real members that share a member list: the documented procedures, and
// seeded faults under writes. docs/development/bootstrap.md describes how to run it.
package bootstrap

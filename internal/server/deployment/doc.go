// Package deployment runs the members of `holdfast server` that share one configuration with a
// member list. They bootstrap a cluster together, admit each other, and replace themselves.
//
// Members query each other on the public port, and prove the join secret in both directions. A
// response without a valid proof counts as no response. The functions in decide.go make every
// decision and have no side effects. The package maintains these invariants:
//   - A cluster is created only if every listed member is empty and has committed to its ID.
//   - A new cluster serves no client until every listed member is a voter and has recorded that.
//   - A cluster admits a host only if the listed address holds the key that it certifies.
//
// See docs/formats/member-list.md and docs/decisions/0240-member-list.md.
package deployment

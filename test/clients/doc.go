// Package clients runs real programs against Consul agents that deny requests by default. The
// programs get the policies in docs/security/consul-acl-policies.md. Each program must work with
// its policy, and must fail if any one rule is removed.
//
// `make test-consul-clients` runs the tests. HOLDFAST_BIN can also name a binary of Consul, to check
// the tests themselves.
//
// `make test-recipes` runs the programs of docs/start/recipes.md against `holdfast server`.
//
// `make test-consul-migration` runs the commands of docs/guides/migrating-from-consul.md.
package clients

// Package clients runs real programs against Consul agents that deny requests by default. The
// programs get the policies in docs/security/consul-acl-policies.md. Each program must work with
// its policy, and must fail if any one rule is removed.
//
// HOLDFAST_BIN can also name a binary of Consul, to check TestPolicies itself.
//
// TestRecipes runs the programs of docs/start/recipes.md against `holdfast server`, and
// TestConsulMigration runs the commands of docs/guides/migrating-from-consul.md.
package clients

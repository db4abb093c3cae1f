// Package lifecycle tests what operators do to a cluster. It runs seeded sequences of real commands
// against real processes while a client writes, and compares the result with a model after each
// step. docs/development/lifecycle.md describes how to run it and how to add a step.
//
// A seed selects a plan (plan.go): a list of steps, some with a mishap (mishaps.go). A world
// (world.go) executes the plan through a shell (shell.go), which records a script that reproduces a
// failure. The model is in model.go. Each mode has its own steps and invariants: `holdfast server` in
// steps.go and check*.go, the same with a member list from the start in listed.go, and the other two
// in etcd.go and consul.go, which share habits.go. gate_test.go has the plans of `make verify`.
package lifecycle

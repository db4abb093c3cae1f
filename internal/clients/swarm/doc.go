// Package swarm tells a Docker swarm which CA it has, over the local socket of one of its managers.
//
// Job: Docker Engine's API as far as it is about the CA of a swarm: the present root, the next one, which nodes have certificates of it, and the change
// from one to another. Not its job: what an authority allows (authority), and the order of the steps (cmd).
//
// Invariants: of a swarm's settings only those of its CA change; whatever else an engine says about them it gets back as it was.
//
// Lock order: none.
package swarm

// Package dockercmd implements the commands that secure Docker Engine and Swarm with the cluster's
// CAs: docker, swarm and proxy. The package handles flag parsing and output. The commands that
// manage the CAs themselves are in package pkicmd.
package dockercmd

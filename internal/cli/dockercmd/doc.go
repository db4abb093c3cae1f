// Package dockercmd implements the commands for Docker Engine and Swarm: docker, swarm and proxy.
package dockercmd

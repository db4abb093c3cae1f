// Package swarm configures the CA of a Docker swarm through a manager's local socket.
//
// The package wraps the parts of the Docker Engine API that report the current and next root, show
// which CA issued each node's certificate, and start a root rotation. The caller determines the
// order of the steps, and the cluster enforces the CA's policy.
//
// The package changes only a swarm's CA settings. All other settings are sent back to the engine
// unmodified.
package swarm

// Package listeners opens the listening sockets of a process and wraps each in its own authn.Gate.
// It also combines several listeners into one, and sets the timeouts and limits of HTTP servers.
//
// TLS and authentication are implemented in package authn. This package does not serve any content.
package listeners

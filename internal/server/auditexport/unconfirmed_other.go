//go:build !linux

package auditexport

import "net"

// unconfirmed returns 0: on this system nobody says.
func unconfirmed(*net.TCPConn) (int, error) { return 0, nil }

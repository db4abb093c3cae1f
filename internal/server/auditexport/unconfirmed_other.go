//go:build !linux

package auditexport

import "net"

// unconfirmed always returns 0, because this system does not report unacknowledged bytes.
func unconfirmed(*net.TCPConn) (int, error) { return 0, nil }

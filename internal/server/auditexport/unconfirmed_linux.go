package auditexport

import (
	"net"

	"golang.org/x/sys/unix"
)

// unconfirmed returns the number of bytes that the remote host has not acknowledged yet.
func unconfirmed(c *net.TCPConn) (n int, err error) {
	raw, err := c.SyscallConn()
	if err != nil {
		return 0, err
	}
	var failed error
	err = raw.Control(func(fd uintptr) { n, failed = unix.IoctlGetInt(int(fd), unix.SIOCOUTQ) })
	if err == nil {
		err = failed
	}
	return n, err
}

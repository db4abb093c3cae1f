//go:build !linux

package kmsapi

import (
	"errors"
	"net"
)

// peerUser always returns an error. It is needed only for abstract sockets, which are specific to
// Linux.
func peerUser(net.Conn) (uid uint32, err error) {
	return 0, errors.New("abstract sockets are supported only on Linux")
}

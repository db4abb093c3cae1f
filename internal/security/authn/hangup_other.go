//go:build !linux

package authn

import "net"

// hungUp returns false, because only Linux reports a hang-up behind unread data.
func hungUp(net.Conn) bool { return false }

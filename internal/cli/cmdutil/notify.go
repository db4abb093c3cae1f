package cmdutil

import (
	"net"
	"os"
)

// NotifySystemd reports the state of this process to the service manager, if there is one.
func NotifySystemd(state string) {
	socket := os.Getenv("NOTIFY_SOCKET")
	if socket == "" {
		return
	}
	c, err := net.Dial("unixgram", socket)
	if err != nil {
		return // the notification is optional
	}
	defer c.Close()
	_, _ = c.Write([]byte(state)) // the notification is optional
}

package cmdutil

import "github.com/coreos/go-systemd/v22/daemon"

// NotifySystemd reports the state of this process to the service manager, if there is one.
func NotifySystemd(state string) {
	_, _ = daemon.SdNotify(false, state) // the notification is optional
}

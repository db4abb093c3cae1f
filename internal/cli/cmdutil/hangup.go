package cmdutil

import (
	"os"
	"os/signal"
	"syscall"
)

// SurviveHangup keeps SIGHUP from ending a server that has nothing to reload. Log rotation and
// configuration management send that signal, often to all hosts at once.
func SurviveHangup() {
	signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP) // child processes would inherit signal.Ignore
}

package consulcmd

import (
	"os"
	"path/filepath"

	"holdfast.dev/holdfast/internal/consul/consulconf"
)

// InImage reports whether the file system has the layout of the container image.
func InImage() bool {
	info, err := os.Stat(consulconf.ImageConfigDir)
	return err == nil && info.IsDir()
}

// RunImageAgent runs `agent ARGS` like the entry point of Consul's container image, and returns the
// exit code.
func RunImageAgent(args []string) int {
	o := consulconf.System()
	o.Image = InImage()
	// Consul's -dev agent writes no files, so it also runs on a read-only root file system.
	if err := os.Mkdir(o.Scratch, 0o700); err == nil {
		_ = os.Remove(o.Scratch) // a -dev agent reports the leftover when it creates the directory
	} else if home, err := os.UserHomeDir(); err == nil {
		o.Scratch = filepath.Join(home, filepath.Base(o.Scratch))
	}
	agent := consulCommand{name: "agent", run: func(args []string, std streams) error { return runAgent(args, std, o) }}
	return dispatch(append([]string{agent.name}, args...), []consulCommand{agent})
}

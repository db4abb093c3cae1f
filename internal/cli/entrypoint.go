package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/cli/consulcmd"
)

// imageEtcdutl is etcd's own program. It cannot be linked into this binary, so the container image
// has it as a separate file.
const imageEtcdutl = "/usr/local/bin/etcdutl"

// runImageCommand handles the command lines of the etcd and Consul images, which follow this binary
// when it is a container's entry point. If done is false, the caller continues with os.Args.
func runImageCommand() (code int, done bool) {
	if len(os.Args) < 2 || !strings.HasPrefix(filepath.Base(os.Args[0]), "holdfast") {
		return 0, false
	}
	switch args := os.Args[2:]; os.Args[1] {
	case "/usr/local/bin/etcd", "/usr/local/bin/etcdctl", "etcdctl":
		os.Args = os.Args[1:]
	case imageEtcdutl, "etcdutl":
		if consulcmd.InImage() {
			err := syscall.Exec(imageEtcdutl, os.Args[1:], os.Environ())
			cmdutil.PrintError(os.Stderr, fmt.Errorf("failed to start %s: %w", imageEtcdutl, err))
			return 1, true
		}
	case "agent":
		if consulcmd.InImage() || len(args) > 0 && strings.TrimLeft(args[0], "-") == "dev" {
			setPrivateUmask()
			return consulcmd.RunImageAgent(args), true
		}
	}
	return 0, false
}

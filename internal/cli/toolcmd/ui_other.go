//go:build !unix

package toolcmd

import (
	"os"
	"os/exec"
)

func detach(*exec.Cmd) {}

func inForeground(*os.File) bool { return true }

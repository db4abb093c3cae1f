//go:build !unix

package toolcmd

import "os/exec"

func detach(*exec.Cmd) {}

func failBackgroundReads() {}

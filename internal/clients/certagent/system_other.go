//go:build !unix

package certagent

import "os/exec"

func useProcessGroup(*exec.Cmd) {}

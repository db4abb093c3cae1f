//go:build !unix

package certagent

import (
	"io/fs"
	"os/exec"
)

func ownerOf(fs.FileInfo) (uid, gid int, ok bool) { return 0, 0, false }
func useProcessGroup(*exec.Cmd)                   {}

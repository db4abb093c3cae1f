//go:build unix

package datadir

import (
	"io/fs"
	"os"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// chownLike gives a new file the owner of another file. Only root can do that for another user.
func chownLike(fd uintptr, like fs.FileInfo) error {
	st, ok := like.Sys().(*syscall.Stat_t)
	if !ok || fd == vfs.InvalidFd || os.Geteuid() != 0 && int(st.Uid) == os.Geteuid() {
		return nil
	}
	return os.NewSyscallError("fchown", syscall.Fchown(int(fd), int(st.Uid), int(st.Gid)))
}

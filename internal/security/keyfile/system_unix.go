//go:build unix

package keyfile

import (
	"errors"
	"io/fs"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// TryLock excludes other processes from replacing the file, and returns false if another process
// holds the lock. The lock is on the file's directory, because the file itself is replaced. Nothing
// is locked if the directory is read-only or its file system has no locks.
func (f File) TryLock() (unlock func(), ok bool) {
	if unix.Access(f.dir(), unix.W_OK) != nil {
		return func() {}, true
	}
	dir, err := os.Open(f.dir())
	if err != nil {
		return func() {}, true // Prepare fails for the same reason
	}
	unlock = func() { _ = dir.Close() } // nothing was written
	if errors.Is(unix.Flock(int(dir.Fd()), unix.LOCK_EX|unix.LOCK_NB), unix.EWOULDBLOCK) {
		unlock()
		return nil, false
	}
	return unlock, true
}

// ChownLike gives a new file the owner of another file. Only root can do that for another user.
func ChownLike(fd uintptr, like fs.FileInfo) error {
	st, ok := like.Sys().(*syscall.Stat_t)
	if !ok || os.Geteuid() != 0 && int(st.Uid) == os.Geteuid() {
		return nil
	}
	return os.NewSyscallError("fchown", syscall.Fchown(int(fd), int(st.Uid), int(st.Gid)))
}

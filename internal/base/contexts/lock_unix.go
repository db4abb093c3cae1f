//go:build unix

package contexts

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"time"
)

// lockTimeout keeps a suspended command from blocking a member.
const lockTimeout = 10 * time.Second

// lock excludes other writers of the contexts under dir, which all members and commands of a user
// share. The lock is on the directory, because the file is replaced. Nothing is locked if the file
// system has no locks.
func lock(dir string) (unlock func(), err error) {
	f, err := os.Open(filepath.Join(dir, "holdfast"))
	if err != nil {
		return func() {}, nil // the caller finds no contexts, or fails for the same reason
	}
	unlock = func() { _ = f.Close() } // nothing was written
	timeout := time.After(lockTimeout)
	for errors.Is(syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB), syscall.EWOULDBLOCK) {
		select {
		case <-time.After(5 * time.Millisecond):
		case <-timeout:
			unlock()
			return nil, fmt.Errorf("another process is changing the client contexts in %s", f.Name())
		}
	}
	return unlock, nil
}

// lockShared locks f until it is closed, if the file system allows that now.
func lockShared(f *os.File) { _ = syscall.Flock(int(f.Fd()), syscall.LOCK_SH|syscall.LOCK_NB) }

// unlocked reports whether f is known to have no other lock. It may lock f until f is closed.
func unlocked(f *os.File) bool {
	return syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) == nil
}

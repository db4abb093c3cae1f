package cmdutil

import (
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// memoryFile returns a file that contains text and is not on any disk. This process can open it by
// its name while it is open.
func memoryFile(text string) (*os.File, error) {
	fd, err := unix.MemfdCreate("holdfast", unix.MFD_CLOEXEC)
	if err != nil {
		return nil, err
	}
	f := os.NewFile(uintptr(fd), fmt.Sprintf("/proc/self/fd/%d", fd))
	if _, err := f.WriteString(text); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// keepAcrossExec keeps f open in a program that replaces this process.
func keepAcrossExec(f *os.File) error {
	_, err := unix.FcntlInt(f.Fd(), unix.F_SETFD, 0)
	return err
}

// KeepFromChildren undoes Target.Inherit for the borrowed files among paths, so that the programs
// that this process starts do not receive an admin key.
func KeepFromChildren(paths ...string) {
	for _, path := range paths {
		number, ok := strings.CutPrefix(path, "/proc/self/fd/")
		fd, err := strconv.Atoi(number)
		if !ok || err != nil {
			continue
		}
		if target, err := os.Readlink(path); err == nil && strings.HasPrefix(target, "/memfd:holdfast") {
			unix.CloseOnExec(fd)
		}
	}
}

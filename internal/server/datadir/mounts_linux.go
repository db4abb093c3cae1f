package datadir

import (
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// Magic numbers of file systems whose contents are lost with the container or at the next reboot.
const (
	magicTmpfs   = 0x01021994
	magicRamfs   = 0x858458f6
	magicOverlay = 0x794c7630
)

// Mounts compares the file systems of the data and keys directories. The apart result reports
// whether they are on different devices. The lost result reports whether files in keys can be lost,
// with the container or at the next reboot, while files in data survive. For a directory that does
// not exist yet, Mounts checks the nearest existing parent.
func Mounts(data, keys string) (apart, lost bool, err error) {
	dataDev, dataKind, err := device(data)
	if err != nil {
		return false, false, err
	}
	keysDev, kind, err := device(keys)
	if err != nil {
		return false, false, err
	}
	// In a pod, even in-memory volumes survive the replacement of a container.
	throwAway := inMemory(dataKind) && os.Getenv("KUBERNETES_SERVICE_HOST") == ""
	apart = dataDev != keysDev
	if throwAway {
		return apart, false, nil
	}
	if apart && (inMemory(kind) || kind == magicOverlay) {
		return true, true, nil
	}
	table, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil { // without /proc, only the file system types are known
		return apart, false, nil
	}
	return apart, parseMounts(string(table)).losesKeys(resolved(data), resolved(keys), findContainerEvidence()), nil
}

func inMemory(kind int64) bool { return kind == magicTmpfs || kind == magicRamfs }

func device(path string) (dev uint64, kind int64, err error) {
	for {
		var st syscall.Stat_t
		var vfs syscall.Statfs_t
		err := syscall.Stat(path, &st)
		if err == nil {
			err = syscall.Statfs(path, &vfs)
		}
		if err == nil {
			return uint64(st.Dev), int64(vfs.Type), nil //nolint:unconvert // the widths differ between architectures
		}
		parent := filepath.Dir(path)
		if err != syscall.ENOENT || parent == path {
			return 0, 0, &fs.PathError{Op: "stat", Path: path, Err: err}
		}
		path = parent
	}
}

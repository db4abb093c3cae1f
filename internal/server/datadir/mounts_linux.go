package datadir

import (
	"io/fs"
	"path/filepath"
	"syscall"

	"holdfast.dev/holdfast/internal/base/mounts"
	"holdfast.dev/holdfast/internal/base/userfile"
)

// Magic numbers of file systems whose contents are lost with the container or at the next reboot.
const (
	magicTmpfs   = 0x01021994
	magicRamfs   = 0x858458f6
	magicOverlay = 0x794c7630
)

// Mounts compares the storage of a data directory and of its key file. For a path that does not
// exist yet, Mounts checks the nearest existing parent.
func Mounts(data, key string) (Placement, error) {
	dataDev, dataKind, err := device(data)
	if err != nil {
		return Placement{}, err
	}
	keyDev, kind, err := device(filepath.Dir(key)) // on an overlay, a file has the device of its layer
	if err != nil {
		return Placement{}, err
	}

	table := mounts.Read() // without /proc, only the devices and file system types are known
	data, key = userfile.WithoutLinks(data), userfile.WithoutLinks(key)
	p := mountTable(table).place(data, key, findContainerEvidence())
	p.Apart = dataDev != keyDev
	p.Denied = !canCreate(filepath.Dir(key))
	if !p.Container {
		p.Volatile = p.Apart && !inMemory(dataKind) && (inMemory(kind) || kind == magicOverlay)
		if !inMemory(dataKind) {
			p.Volume = mountPoint(data, dataDev)
		}
		p.Detached = table.Separates(data, key) || len(table) == 0 && p.Apart && p.Volume != ""
	}
	return p, nil
}

// mountPoint returns the highest directory of path that is on the device dev, or "" if that is the
// root. The mount table would also list the bind mounts of a systemd unit's sandbox.
func mountPoint(path string, dev uint64) string {
	for parent := filepath.Dir(path); parent != path; path, parent = parent, filepath.Dir(parent) {
		if above, _, err := device(parent); err == nil && above != dev {
			return path
		}
	}
	return ""
}

// canCreate reports whether this process may create a file in dir, or in its nearest existing
// parent.
func canCreate(dir string) bool {
	const writeAndSearch = 0o3
	err := syscall.Access(dir, writeAndSearch)
	if parent := filepath.Dir(dir); err == syscall.ENOENT && parent != dir {
		return canCreate(parent)
	}
	return err == nil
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
			return uint64(st.Dev), int64(vfs.Type), nil // the widths differ between architectures
		}
		parent := filepath.Dir(path)
		if err != syscall.ENOENT || parent == path {
			return 0, 0, &fs.PathError{Op: "stat", Path: path, Err: err}
		}
		path = parent
	}
}

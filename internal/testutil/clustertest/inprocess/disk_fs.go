package inprocess

import (
	"io"
	"os"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// whole performs an operation that takes effect entirely or not at all.
func (d *Disk) whole(kind OpKind, path string, run func() error) error {
	return d.do(Op{Kind: kind, Path: path}, func(float64) error { return run() })
}

func (d *Disk) open(kind OpKind, path string, options []vfs.OpenOption, run func() (vfs.File, error)) (vfs.File, error) {
	var f vfs.File
	err := d.whole(kind, path, func() (err error) {
		f, err = run()
		return err
	})
	if err != nil {
		if f != nil {
			_ = f.Close() // the injected error is the result
		}
		return nil, err
	}

	file := &diskFile{File: f, disk: d, path: path, syncKind: OpSync}
	if kind == OpOpenDir {
		file.syncKind = OpSyncDir
	}
	for _, o := range options {
		o.Apply(file)
	}
	return file, nil
}

// Create implements vfs.FS.
func (d *Disk) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	d.preallocated.Delete(name)
	return d.open(OpCreate, name, nil, func() (vfs.File, error) { return d.Mem.Create(name, c) })
}

// Open implements vfs.FS.
func (d *Disk) Open(name string, options ...vfs.OpenOption) (vfs.File, error) {
	return d.open(OpOpen, name, options, func() (vfs.File, error) { return d.Mem.Open(name) })
}

// OpenReadWrite implements vfs.FS.
func (d *Disk) OpenReadWrite(name string, c vfs.DiskWriteCategory, options ...vfs.OpenOption) (vfs.File, error) {
	kind := OpOpen
	if _, err := d.Mem.Stat(name); err != nil {
		kind = OpCreate
	}
	return d.open(kind, name, options, func() (vfs.File, error) { return d.Mem.OpenReadWrite(name, c) })
}

// OpenDir implements vfs.FS.
func (d *Disk) OpenDir(name string) (vfs.File, error) {
	return d.open(OpOpenDir, name, nil, func() (vfs.File, error) { return d.Mem.OpenDir(name) })
}

// ReuseForWrite implements vfs.FS.
func (d *Disk) ReuseForWrite(from, to string, c vfs.DiskWriteCategory) (vfs.File, error) {
	return d.open(OpCreate, to, nil, func() (vfs.File, error) { return d.Mem.ReuseForWrite(from, to, c) })
}

// Link implements vfs.FS.
func (d *Disk) Link(from, to string) error {
	return d.whole(OpLink, to, func() error { return d.Mem.Link(from, to) })
}

// Remove implements vfs.FS.
func (d *Disk) Remove(name string) error {
	return d.whole(OpRemove, name, func() error { return d.Mem.Remove(name) })
}

// RemoveAll implements vfs.FS.
func (d *Disk) RemoveAll(name string) error {
	return d.whole(OpRemoveAll, name, func() error { return d.Mem.RemoveAll(name) })
}

// Rename implements vfs.FS.
func (d *Disk) Rename(from, to string) error {
	if _, ok := d.preallocated.LoadAndDelete(from); ok {
		d.preallocated.Store(to, true)
	}
	return d.whole(OpRename, to, func() error { return d.Mem.Rename(from, to) })
}

// MkdirAll implements vfs.FS.
func (d *Disk) MkdirAll(name string, perm os.FileMode) error {
	return d.whole(OpMkdir, name, func() error { return d.Mem.MkdirAll(name, perm) })
}

// Lock implements vfs.FS. It does not use the locks of Mem, which an abandoned member never releases.
func (d *Disk) Lock(name string) (io.Closer, error) {
	err := d.whole(OpCreate, name, func() error {
		if _, taken := d.locks.LoadOrStore(name, true); taken {
			return os.ErrExist
		}
		f, err := d.Mem.Create(name, vfs.WriteCategoryUnspecified)
		if err != nil {
			return err
		}
		return f.Close()
	})
	if err != nil {
		return nil, err
	}
	return diskLock{d, name}, nil
}

type diskLock struct {
	disk *Disk
	path string
}

// Close implements io.Closer.
func (l diskLock) Close() error {
	l.disk.locks.Delete(l.path)
	return nil
}

// List implements vfs.FS.
func (d *Disk) List(name string) (names []string, err error) {
	err = d.whole(OpList, name, func() (err error) {
		names, err = d.Mem.List(name)
		return err
	})
	return names, err
}

// Stat implements vfs.FS.
func (d *Disk) Stat(name string) (info vfs.FileInfo, err error) {
	err = d.whole(OpStat, name, func() (err error) {
		info, err = d.Mem.Stat(name)
		return err
	})
	return info, err
}

// GetDiskUsage implements vfs.FS.
func (d *Disk) GetDiskUsage(name string) (vfs.DiskUsage, error) {
	if err := d.whole(OpUsage, name, func() error { return nil }); err != nil {
		return vfs.DiskUsage{}, err
	}
	return *d.usage.Load(), nil
}

// PathBase implements vfs.FS.
func (d *Disk) PathBase(path string) string { return d.Mem.PathBase(path) }

// PathJoin implements vfs.FS.
func (d *Disk) PathJoin(elem ...string) string { return d.Mem.PathJoin(elem...) }

// PathDir implements vfs.FS.
func (d *Disk) PathDir(path string) string { return d.Mem.PathDir(path) }

// Unwrap implements vfs.FS.
func (d *Disk) Unwrap() vfs.FS { return d.Mem }

// diskFile is an open file or directory of a Disk.
type diskFile struct {
	vfs.File
	disk     *Disk
	path     string
	syncKind OpKind
}

// Read implements vfs.File.
func (f *diskFile) Read(p []byte) (int, error) {
	return f.read(func() (int, error) { return f.File.Read(p) })
}

// ReadAt implements vfs.File.
func (f *diskFile) ReadAt(p []byte, offset int64) (int, error) {
	return f.read(func() (int, error) { return f.File.ReadAt(p, offset) })
}

func (f *diskFile) read(run func() (int, error)) (n int, err error) {
	injected := f.disk.whole(OpRead, f.path, func() error {
		n, err = run()
		return nil // io.EOF must not hide an injected error
	})
	if injected != nil {
		return 0, injected
	}
	return n, err
}

// Write implements vfs.File.
func (f *diskFile) Write(p []byte) (int, error) { return f.write(p, -1, f.File.Write) }

// WriteAt implements vfs.File.
func (f *diskFile) WriteAt(p []byte, offset int64) (int, error) {
	return f.write(p, offset, func(part []byte) (int, error) { return f.File.WriteAt(part, offset) })
}

func (f *diskFile) write(p []byte, offset int64, run func([]byte) (int, error)) (n int, err error) {
	err = f.disk.do(Op{Kind: OpWrite, Path: f.path, Data: p, Offset: offset}, func(share float64) (err error) {
		n, err = run(p[:int(float64(len(p))*share)])
		return err
	})
	return n, err
}

// Sync implements vfs.File.
func (f *diskFile) Sync() error { return f.disk.whole(f.syncKind, f.path, f.File.Sync) }

// SyncData implements vfs.File.
func (f *diskFile) SyncData() error { return f.disk.whole(f.syncKind, f.path, f.File.SyncData) }

// SyncTo implements vfs.File. It makes nothing durable.
func (f *diskFile) SyncTo(length int64) (fullSync bool, err error) {
	err = f.disk.whole(f.syncKind, f.path, func() (err error) {
		fullSync, err = f.File.SyncTo(length)
		return err
	})
	return fullSync, err
}

// Preallocate implements vfs.File. As on Linux, it does not change the size of the file.
func (f *diskFile) Preallocate(offset, length int64) error {
	return f.disk.whole(OpPreallocate, f.path, func() error {
		f.disk.preallocated.Store(f.path, true)
		return f.File.Preallocate(offset, length)
	})
}

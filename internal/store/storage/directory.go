package storage

import (
	"errors"
	"fmt"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// dirSyncFS is a file system wrapper that reports a failed directory sync to Options.OnFatal.
// Otherwise Pebble would panic while switching to a new MANIFEST, at startup or on one of its own
// goroutines, and the stack trace would obscure the cause.
//
// The wrapper also orders the three steps of that switch: creating the MANIFEST, creating its marker,
// and removing the previous marker. Pebble 2.1 syncs the directory only after the last step, so a
// crash could leave a marker without its MANIFEST, or no marker.
type dirSyncFS struct {
	vfs.FS
	e *Engine
}

// OpenDir implements vfs.FS.
func (d *dirSyncFS) OpenDir(name string) (vfs.File, error) {
	f, err := d.FS.OpenDir(name)
	if err != nil {
		return nil, err
	}
	return &directory{f, d.e}, nil
}

// Create implements vfs.FS.
func (d *dirSyncFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if err := d.syncBeforeMarker(name); err != nil {
		return nil, err
	}
	return d.FS.Create(name, category)
}

// Remove implements vfs.FS.
func (d *dirSyncFS) Remove(name string) error {
	if err := d.syncBeforeMarker(name); err != nil {
		return err
	}
	return d.FS.Remove(name)
}

func (d *dirSyncFS) syncBeforeMarker(name string) error {
	if !strings.HasPrefix(d.PathBase(name), "marker.") {
		return nil
	}
	dir, err := d.OpenDir(d.PathDir(name))
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

type directory struct {
	vfs.File
	e *Engine
}

// Sync implements vfs.File. If the sync fails, Sync never returns; see Options.OnFatal.
func (d *directory) Sync() error {
	err := d.File.Sync()
	if err == nil {
		return nil
	}
	d.e.fatal(fmt.Errorf("storage: sync directory: %w", err))
	select {}
}

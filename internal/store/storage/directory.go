package storage

import (
	"fmt"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// directories is a file system that reports a failed sync of a directory to Options.OnFatal. Pebble would panic when it switches to a
// new MANIFEST, at the start or on its own goroutine, and a stack trace would hide the reason.
type directories struct {
	vfs.FS
	e *Engine
}

// OpenDir implements vfs.FS.
func (d *directories) OpenDir(name string) (vfs.File, error) {
	f, err := d.FS.OpenDir(name)
	if err != nil {
		return nil, err
	}
	return &directory{f, d.e}, nil
}

type directory struct {
	vfs.File
	e *Engine
}

// Sync implements vfs.File. After an error it never returns: see Options.OnFatal.
func (d *directory) Sync() error {
	err := d.File.Sync()
	if err == nil {
		return nil
	}
	d.e.fatal(fmt.Errorf("storage: sync of a directory: %w", err))
	select {}
}

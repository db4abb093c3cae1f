package storage

import (
	"fmt"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// dirSyncFS is a file system wrapper that reports a failed directory sync to Options.OnFatal.
// Otherwise Pebble would panic while switching to a new MANIFEST, at startup or on one of its own
// goroutines, and the stack trace would obscure the cause.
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

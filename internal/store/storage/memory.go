package storage

import "github.com/cockroachdb/pebble/v2/vfs"

// OpenInMemory opens an empty engine that stores its files in memory. The options FS and Dir are
// ignored.
func OpenInMemory(o Options) (*Engine, error) {
	o.FS, o.Dir = vfs.NewMem(), "state"
	return Open(o)
}

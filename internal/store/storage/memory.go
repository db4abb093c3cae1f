package storage

import "github.com/cockroachdb/pebble/v2/vfs"

// OpenInMemory opens an empty engine that keeps its files in memory. o.FS and o.Dir are ignored.
func OpenInMemory(o Options) (*Engine, error) {
	o.FS, o.Dir = vfs.NewMem(), "state"
	return Open(o)
}

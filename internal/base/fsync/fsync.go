// Package fsync makes changes to a directory of the operating system durable. Code that writes
// through a vfs.FS syncs its directories through that file system instead.
package fsync

import (
	"errors"
	"os"
)

// Dir flushes the entries of a directory to disk, so that a file that was created, renamed or
// removed there stays so after a power failure.
func Dir(name string) error {
	d, err := os.OpenFile(name, os.O_RDONLY, 0)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

package node

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/base/config"
)

// sized is a file system that reports a given size.
type sized struct {
	vfs.FS
	usage vfs.DiskUsage
}

// GetDiskUsage implements vfs.FS.
func (s sized) GetDiskUsage(string) (vfs.DiskUsage, error) { return s.usage, nil }

func TestFreeSpace(t *testing.T) {
	t.Parallel()
	full := sized{vfs.NewMem(), vfs.DiskUsage{TotalBytes: 100}}
	if free, err := freeSpace(full, "/"); err != nil || free != 0 {
		t.Errorf("a full file system: %d, %v", free, err)
	}
	some := sized{vfs.NewMem(), vfs.DiskUsage{TotalBytes: 100, AvailBytes: 30}}
	if free, err := freeSpace(some, "/"); err != nil || free != 30 {
		t.Errorf("one with room: %d, %v", free, err)
	}
	// LazyFS and others in user space answer zeros to statfs.
	if free, err := freeSpace(sized{FS: vfs.NewMem()}, "/"); err == nil {
		t.Errorf("one that tells nothing has %d bytes free", free)
	}
}

// TestReserve: the report contains the reserve in force, also if none is configured.
func TestReserve(t *testing.T) {
	t.Parallel()
	c := config.Server()
	for set, want := range map[int64]int64{0: 128 << 20, 5: 5, -1: -1} {
		if c.Limits.ReserveBytes = set; reserveOf(c) != want {
			t.Errorf("%d: %d, want %d", set, reserveOf(c), want)
		}
	}
}

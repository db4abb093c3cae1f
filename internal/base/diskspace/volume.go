// Package diskspace shares the free space of a data directory's volume among its writers.
//
// A background writer claims space before it writes, and gives up with ErrFull if too little would
// remain for the Raft log and the flushes. A failed write is often fatal, but a refused claim never
// is. If the file system does not report its size, every claim succeeds.
package diskspace

import (
	"errors"
	"fmt"
	"math"
	"sync"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/base/fault"
)

const (
	// Headroom is the space that background writers leave for a log segment and a flush.
	Headroom = 32 << 20
	// metadata is the space that every writer leaves for the MANIFEST and other small files.
	metadata = 1 << 20
	// unknown is the free space that is assumed if the file system reports none.
	unknown = math.MaxInt64 / 4
)

// ErrFull means that an operation was refused or abandoned before it could fill the volume.
var ErrFull = fault.New(fault.Exhausted, "there is not enough free disk space")

// ClearLevel returns the free space at which the NOSPACE alarm clears on a volume of the given size,
// which is 0 if unknown. The level is twice the reserve. A small volume might never have that much
// free space, so its level is half of its size, but at least an eighth above the reserve.
func ClearLevel(reserve, size int64) int64 {
	if size == 0 {
		return 2 * reserve
	}
	return min(2*reserve, max(size/2, reserve+reserve/8))
}

// Volume is the file system of one data directory. It is safe for concurrent use.
type Volume struct {
	fs  vfs.FS
	dir string

	mu       sync.Mutex // leaf lock
	promised int64      // claimed, but not written yet
	borrowed int64      // written by rewrites whose input still exists
	scratch  int64      // size of the files of Scratch claims
	staging  string     // see Stage
}

// New returns the volume that contains dir.
func New(fs vfs.FS, dir string) *Volume { return &Volume{fs: fs, dir: dir} }

// Usage returns the free space and the size that the file system reports. Some FUSE file systems
// report a size of 0, which means that the free space is unknown.
func (v *Volume) Usage() (free, total int64, err error) {
	u, err := v.fs.GetDiskUsage(v.dir)
	if err == nil && u.TotalBytes == 0 {
		err = errors.New("the file system does not report its size")
	}
	return int64(min(u.AvailBytes, unknown)), int64(min(u.TotalBytes, unknown)), err
}

func (v *Volume) physical() int64 {
	free, _, err := v.Usage()
	if err != nil {
		return unknown
	}
	return free
}

// Available returns the free space that no writer has claimed.
func (v *Volume) Available() int64 {
	free := v.physical()
	v.mu.Lock()
	defer v.mu.Unlock()
	return max(free-v.promised, 0)
}

// Free returns the free space plus the space of temporary copies. The NOSPACE alarm uses this value,
// so that background work does not make the cluster read-only.
func (v *Volume) Free() (int64, error) {
	before := v.temporary() // a copy may be removed or grow while the file system is queried
	free, _, err := v.Usage()
	return free + max(before, v.temporary()), err
}

func (v *Volume) temporary() int64 {
	v.mu.Lock()
	size, dir := v.borrowed, v.staging
	v.mu.Unlock()
	if dir == "" {
		return size
	}
	names, _ := v.fs.List(dir) // files that cannot be found count as permanent
	for _, name := range names {
		if info, err := v.fs.Stat(v.fs.PathJoin(dir, name)); err == nil {
			size += info.Size()
		}
	}
	return size
}

// Stage marks the files in dir as a temporary copy until done is called. Only one directory can be
// staged at a time.
func (v *Volume) Stage(dir string) (done func()) {
	set := func(dir string) {
		v.mu.Lock()
		defer v.mu.Unlock()
		v.staging = dir
	}
	set(dir)
	return func() { set("") }
}

// Require returns ErrFull unless n bytes are available.
func (v *Volume) Require(n int64) error {
	if available := v.Available(); available < n+metadata {
		return v.refuse(available, n+metadata)
	}
	return nil
}

func (v *Volume) refuse(available, need int64) error {
	err := fmt.Errorf("%w: %d MiB are available, and the next step needs %d MiB", syscall.ENOSPC, max(available, 0)>>20, need>>20+1)
	return fault.Advise(err, ErrFull.WithHint("enlarge the volume of the data directory, or delete files outside that directory, and try again"))
}

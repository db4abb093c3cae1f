package inprocess

import (
	"errors"
	"math/rand/v2"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// OpKind is a kind of operation on a Disk.
type OpKind string

// The kinds of operations.
const (
	OpCreate      OpKind = "create"
	OpLink        OpKind = "link"
	OpList        OpKind = "list"
	OpMkdir       OpKind = "make directory"
	OpOpen        OpKind = "open"
	OpOpenDir     OpKind = "open directory"
	OpPreallocate OpKind = "preallocate"
	OpRead        OpKind = "read"
	OpRemove      OpKind = "remove"
	OpRemoveAll   OpKind = "remove all"
	OpRename      OpKind = "rename"
	OpStat        OpKind = "stat"
	OpSync        OpKind = "fsync"
	OpSyncDir     OpKind = "fsync directory"
	OpUsage       OpKind = "disk usage"
	OpWrite       OpKind = "write"
)

// Op is an operation on a Disk.
type Op struct {
	Kind   OpKind
	Path   string
	Data   []byte // of a write; valid only until the hook returns
	Offset int64  // of a write, or -1 if it appends
}

// Fault is the failure of an operation.
type Fault struct {
	Err  error
	Done float64 // the share of a write that takes effect anyway; any other operation does if it is positive
}

// ErrPowerOff is the error of every operation on a disk without power.
var ErrPowerOff = errors.New("the power is cut")

// Disk is the file system of one run of a member. Pebble's MemFS holds the data, and knows what was
// synced. Unlike Pebble's errorfs, a Disk shows the data of writes, can fail an operation that has
// taken effect, and can hold several disks still at one moment.
type Disk struct {
	Mem *vfs.MemFS // gives access without faults

	gate    sync.RWMutex // each operation holds it for reading
	off     bool         // guarded by gate
	refused atomic.Int64 // operations since PowerOff
	hook    atomic.Pointer[func(Op) *Fault]
	usage   atomic.Pointer[vfs.DiskUsage]

	locks        sync.Map // by path; the locks of a run end with its Disk
	preallocated sync.Map // by path
}

// NewDisk returns an empty disk.
func NewDisk() *Disk { return diskOver(vfs.NewCrashableMem()) }

func diskOver(mem *vfs.MemFS) *Disk {
	d := &Disk{Mem: mem}
	d.SetAvailable(64 << 30)
	return d
}

// SetAvailable sets the free space that the disk reports, out of 100 GiB. It does not limit writes.
func (d *Disk) SetAvailable(bytes uint64) {
	const total = 100 << 30
	d.usage.Store(&vfs.DiskUsage{AvailBytes: bytes, TotalBytes: total, UsedBytes: total - bytes})
}

// OnOp replaces the function that is called before each operation, also concurrently. The operation
// fails if hook returns a Fault.
func (d *Disk) OnOp(hook func(Op) *Fault) { d.hook.Store(&hook) }

// Preallocated returns the paths of the files for which this run has allocated space without writing
// it. The files may have been removed since.
func (d *Disk) Preallocated() (paths []string) {
	for path := range d.preallocated.Range {
		paths = append(paths, path.(string))
	}
	return paths
}

// Pause waits for the operations in progress, and blocks all others until resume is called.
func Pause(disks ...*Disk) (resume func()) {
	for _, d := range disks {
		d.gate.Lock()
	}
	return func() {
		for _, d := range disks {
			d.gate.Unlock()
		}
	}
}

// PowerOff waits for the operations in progress, and makes all later ones fail.
func (d *Disk) PowerOff() {
	d.gate.Lock()
	defer d.gate.Unlock()
	d.off = true
}

// Reopen powers d off, and returns the disk that the next run finds after the death of a process. It
// has all data of d, and what was not synced still is not.
func (d *Disk) Reopen() *Disk {
	d.PowerOff()
	return diskOver(d.Mem)
}

// AfterPowerLoss returns a copy that has the synced data, and keep percent of the other blocks and
// directory entries. rng may be nil if keep is 0.
func (d *Disk) AfterPowerLoss(keep int, rng *rand.Rand) *Disk {
	return diskOver(d.Mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: keep, RNG: rng}))
}

// Clone returns a copy that has all data.
func (d *Disk) Clone() *Disk { return d.AfterPowerLoss(100, rand.New(rand.NewPCG(1, 1))) }

// Erase frees the data directory, because a storage engine that has failed keeps its disk reachable
// until the process exits. After an error, it leaves the memory to the garbage collector.
func (d *Disk) Erase() {
	_ = d.Mem.RemoveAll(DiskDataDir)

	// MemFS keeps the files for a power failure until their removal is synced.
	if root, err := d.Mem.OpenDir("/"); err == nil {
		_ = root.Sync()
		_ = root.Close()
	}
}

// do passes an operation through the gate and the hook. run performs the given share of it.
func (d *Disk) do(op Op, run func(share float64) error) error {
	// The engine of an abandoned member retries its flush until the process exits. Without a delay,
	// a few dozen engines would leave no processor for the test.
	if d.refused.Load() > 2000 {
		<-time.After(time.Second)
	}

	d.gate.RLock()
	defer d.gate.RUnlock()
	var fault *Fault
	if d.off {
		d.refused.Add(1)
		fault = &Fault{Err: ErrPowerOff}
	} else if hook := d.hook.Load(); hook != nil {
		fault = (*hook)(op)
	}
	if fault == nil {
		return run(1)
	}

	if fault.Done > 0 {
		if err := run(fault.Done); err != nil {
			return err
		}
	}
	return &os.PathError{Op: string(op.Kind), Path: op.Path, Err: fault.Err}
}

package diskfaults

import (
	"bytes"
	"errors"
	"os"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

const dataDir = inprocess.DiskDataDir

// The classes of files that a test treats specially.
const (
	logSegment      = "log segment"
	reservedSegment = "reserved log segment" // its space was allocated without writing zeros
	preparedSegment = "prepared segment"
	auditSegment    = "audit segment"
	table           = "table"
	blob            = "blob"
	manifest        = "MANIFEST"
	engineLog       = "empty engine log"
	lockFile        = "LOCK"
)

// classOf returns the class of a file. A path does not show whether a segment is reserved.
func classOf(name string) string {
	dir, base := path.Base(path.Dir(name)), path.Base(name)
	switch {
	case strings.HasSuffix(base, ".seg"):
		return logSegment
	case base == "next.zero":
		return preparedSegment
	case strings.HasSuffix(base, ".sst"):
		return table
	case strings.HasSuffix(base, ".blob"):
		return blob
	case strings.HasPrefix(base, "MANIFEST-"):
		return manifest
	case strings.HasPrefix(base, "OPTIONS-"), strings.HasPrefix(base, "temporary."):
		return "OPTIONS"
	case strings.HasPrefix(base, "marker."):
		return "marker"
	case strings.HasPrefix(base, "KEYRING"):
		return "KEYRING"
	case strings.HasPrefix(base, "CURRENT"):
		return "CURRENT"
	case strings.HasPrefix(base, "CREATING"):
		return "CREATING"
	case strings.HasSuffix(base, ".audit"):
		return auditSegment
	case base == "LOCK":
		return lockFile
	case strings.HasSuffix(base, ".log"):
		return engineLog
	case dir == "pki", dir == "audit":
		return "small sealed file"
	}
	return "directory"
}

// classOn is like classOf, but recognizes the segments that were reserved during the run on d.
func classOn(d *inprocess.Disk, name string) string {
	class := classOf(name)
	if class == logSegment && slices.Contains(d.Preallocated(), name) {
		return reservedSegment
	}
	return class
}

// file is a file of a data directory.
type file struct {
	path, class string
	size        int64
	used        int64 // the size without trailing zeros
}

// filesBelow lists the files below dir in order. A member may be running on the disk.
func filesBelow(t testing.TB, d *inprocess.Disk, dir string) (files []file) {
	t.Helper()
	names, err := d.Mem.List(dir)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	testkit.Check(t, err)
	slices.Sort(names)

	for _, name := range names {
		name = path.Join(dir, name)
		if info, err := d.Mem.Stat(name); err == nil && info.IsDir() {
			files = append(files, filesBelow(t, d, name)...)
			continue
		}

		data, err := d.Mem.UnsafeGetFileDataBuffer(name)
		if errors.Is(err, os.ErrNotExist) {
			continue
		}
		testkit.Check(t, err)
		used := len(bytes.TrimRight(data, "\x00"))
		files = append(files, file{path: name, class: classOn(d, name), size: int64(len(data)), used: int64(used)})
	}
	return files
}

// wantLargeValueFiles requires a blob file and a reserved segment with content.
func wantLargeValueFiles(t testing.TB, files []file) {
	t.Helper()
	for _, class := range []string{blob, reservedSegment} {
		if !slices.ContainsFunc(files, func(f file) bool { return f.class == class && f.used > 0 }) {
			t.Fatalf("the data directory has no file of the class %q: %v", class, files)
		}
	}
}

// filesWritten lists the files on d, and the reserved segments that the member has already trimmed.
func filesWritten(t testing.TB, d *inprocess.Disk) []file {
	t.Helper()
	files := filesBelow(t, d, dataDir)
	for _, name := range d.Preallocated() {
		if classOf(name) == logSegment {
			files = append(files, file{path: name, class: reservedSegment, used: 1}) // at least its header
		}
	}
	return files
}

// readFile returns a copy of a file's content, or nil if it does not exist.
func readFile(d *inprocess.Disk, name string) []byte {
	data, err := d.Mem.UnsafeGetFileDataBuffer(name)
	if err != nil {
		return nil
	}
	return slices.Clone(data)
}

// writeFile replaces the content of a file, and syncs it.
func writeFile(t testing.TB, d *inprocess.Disk, name string, data []byte) {
	t.Helper()
	f, err := d.Mem.Create(name, vfs.WriteCategoryUnspecified)
	testkit.Check(t, err)
	_, err = f.Write(data)
	testkit.Check(t, errors.Join(err, f.Sync(), f.Close()))
}

// flipBit changes a bit in place, so a running member sees it too.
func flipBit(d *inprocess.Disk, name string, offset int64, bit uint) error {
	data, err := d.Mem.UnsafeGetFileDataBuffer(name)
	if err != nil {
		return err
	}
	data[offset] ^= 1 << bit
	return nil
}

func writesZeros(op inprocess.Op) bool {
	return op.Kind == inprocess.OpWrite && len(op.Data) > 0 && len(bytes.TrimLeft(op.Data, "\x00")) == 0
}

// zeroFills thins out the writes that fill a new segment with zeros. They are many and alike, so
// only every sixteenth counts as an operation.
type zeroFills struct{ seen atomic.Int64 }

func (z *zeroFills) skip(op inprocess.Op) bool { return writesZeros(op) && z.seen.Add(1)%16 != 1 }

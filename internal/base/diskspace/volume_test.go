package diskspace

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// sized is a file system that reports a given size.
type sized struct {
	vfs.FS
	usage vfs.DiskUsage
}

func (s *sized) GetDiskUsage(string) (vfs.DiskUsage, error) { return s.usage, nil }

// LazyFS and other FUSE file systems answer statfs with zeros.
func TestUnknownSizeIsNotAFullVolume(t *testing.T) {
	t.Parallel()
	v := New(&sized{}, "/")
	if free, err := v.Free(); err == nil {
		t.Errorf("%d bytes are reported as free", free)
	}
	if err := v.Claim(Rewrite).Grow(1 << 40); err != nil {
		t.Error(err)
	}
}

func TestClaimsShareTheVolume(t *testing.T) {
	t.Parallel()
	fs := &sized{usage: vfs.DiskUsage{TotalBytes: 1 << 30, AvailBytes: 100 << 20}}
	v := New(fs, "/")
	first, second, flush := v.Claim(Rewrite), v.Claim(Rewrite), v.Claim(Flush)
	if err := first.Grow(60 << 20); err != nil {
		t.Fatal(err)
	}
	if err := second.Grow(20 << 20); !errors.Is(err, ErrFull) {
		t.Errorf("a rewrite may use the headroom: %v", err)
	}
	if err := flush.Grow(20 << 20); err != nil {
		t.Errorf("a flush may not use the headroom: %v", err)
	}
	first.Wrote(50 << 20)
	fs.usage.AvailBytes -= 50 << 20
	if free, _ := v.Free(); free != 100<<20 || v.Available() != 20<<20 {
		t.Errorf("during the rewrite, %d bytes are free and %d are available", free, v.Available())
	}
	first.Release()
	flush.Release()
	if free, _ := v.Free(); free != 50<<20 || v.Available() != free {
		t.Errorf("without claims, %d bytes are free and %d are available", free, v.Available())
	}
}

func TestReleaseZerosKeepsTheContent(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	path := filepath.Join(dir, "segment")
	for _, last := range []int{0, 16<<10 - 1, 16 << 10, 99_999} {
		want := make([]byte, 100_000)
		want[last] = 1
		if err := errors.Join(os.WriteFile(path, want, 0o600), New(vfs.Default, dir).ReleaseZeros(path)); err != nil {
			t.Fatal(err)
		}
		if got, err := os.ReadFile(path); !bytes.Equal(got, want) {
			t.Errorf("a file whose data ends at offset %d has changed: %v", last, err)
		}
	}
}

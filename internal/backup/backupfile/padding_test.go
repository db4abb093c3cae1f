package backupfile

import (
	"bytes"
	"crypto/rand"
	"errors"
	"testing"
)

// TestSizeRevealsTruncation includes bodies whose padding crosses the end of an age chunk.
func TestSizeRevealsTruncation(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	for n := 60_000; n < 68_000; n += 250 {
		body := make([]byte, n)
		_, _ = rand.Read(body)
		file := write(t, c.options(), body)
		size := int64(len(file))
		info, err := ReadInfo(bytes.NewReader(file))
		if err := errors.Join(err, info.CheckSize(size)); err != nil || !info.ChecksSize() {
			t.Fatalf("a complete file with %d bytes of data: %v", n, err)
		}
		for _, cut := range []int64{size - 1, size / 2, size - 4096, 32 << 10} {
			if err := info.CheckSize(cut); !errors.Is(err, ErrCorrupt) {
				t.Errorf("%d of %d bytes: %v", cut, size, err)
			}
		}
	}
	if err := (Info{Kind: KindState}).CheckSize(1000); err != nil || (Info{}).ChecksSize() {
		t.Errorf("a file of an earlier release: %v", err)
	}
}

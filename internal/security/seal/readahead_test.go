package seal

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// TestReadAhead: a file that is opened for sequential reads answers as any other does, whatever is read, and with a damaged chunk in any place.
func TestReadAhead(t *testing.T) {
	t.Parallel()
	const name = "/data/state-1/000001.sst"
	r := rand.New(rand.NewPCG(1, 2))
	for _, size := range []int{0, 1, chunkSize, aheadBytes, aheadBytes + 1, 9*chunkSize + 77} {
		mem, _, fs := newFS(t)
		writeTable(t, fs, name, fill(size))
		good := raw(t, mem, name)
		for damaged := -1; damaged < size/chunkSize; damaged++ {
			b := bytes.Clone(good)
			if damaged >= 0 {
				b[preambleSize+damaged*sealedChunk+5] ^= 1
			}
			put(t, mem, name, b)
			plain, ahead := must(fs.Open(name))(t), must(fs.Open(name, vfs.SequentialReadsOption))(t)
			for i, off := 0, 0; i < 200; i++ {
				n := r.IntN(1 << r.IntN(18))
				if off > size || r.IntN(5) == 0 {
					off = r.IntN(size + 10)
				}
				want, got := make([]byte, n), make([]byte, n)
				wantN, wantErr := plain.ReadAt(want, int64(off))
				gotN, err := ahead.ReadAt(got, int64(off))
				if errors.Is(wantErr, ErrTampered) {
					oneOf(t, err, ErrTampered)
				} else if !errors.Is(err, wantErr) || !bytes.Equal(got[:gotN], want[:wantN]) {
					t.Fatalf("%d bytes at %d of %d, chunk %d damaged: %d, %v; want %d, %v", n, off, size, damaged, gotN, err, wantN, wantErr)
				}
				off += n
			}
			if err := errors.Join(plain.Close(), ahead.Close()); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// countedReads counts the bytes that are read.
type countedReads struct {
	io.ReaderAt
	bytes int
}

func (c *countedReads) ReadAt(p []byte, off int64) (int, error) {
	c.bytes += len(p)
	return c.ReaderAt.ReadAt(p, off)
}

func TestReadAheadOpensEachChunkOnce(t *testing.T) {
	t.Parallel()
	const name, size, block = "/data/state-1/000001.sst", 1 << 20, 7001
	mem, _, fs := newFS(t)
	writeTable(t, fs, name, fill(size))
	f := must(fs.Open(name, vfs.SequentialReadsOption))(t)
	defer f.Close()
	chunks := f.(*readFile).src.(*readAhead).src
	counted := &countedReads{ReaderAt: chunks.src}
	chunks.src = counted
	for off := 0; off+block <= size; off += block {
		must(f.ReadAt(make([]byte, block), int64(off)))(t)
	}
	if stored := len(raw(t, mem, name)); counted.bytes > stored {
		t.Errorf("%d bytes were read of %d", counted.bytes, stored)
	}
}

package seal

import (
	"io"
	"sync"
)

// aheadBytes is how much plaintext a sequential reader decrypts at once.
const aheadBytes = batchChunks * chunkSize

var aheadPool = sync.Pool{New: func() any { return new([aheadBytes]byte) }}

// readAhead serves sequential reads from chunks that it has already decrypted. Table blocks are
// smaller than a chunk and not aligned with chunks, so a compaction would otherwise read and
// decrypt every chunk three times.
type readAhead struct {
	src *chunkReader

	mu    sync.Mutex
	buf   *[aheadBytes]byte
	start int64  // offset of plain in the message
	plain []byte // authenticated plaintext; a slice of buf
}

// ReadAt reads authenticated plaintext. After an error other than io.EOF the content of p must not
// be used.
func (r *readAhead) ReadAt(p []byte, off int64) (int, error) {
	if off < 0 || len(p) >= aheadBytes {
		return r.src.ReadAt(p, off)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	done := 0
	for done < len(p) {
		at := off + int64(done)
		if at >= r.src.size {
			return done, io.EOF
		}
		if (at < r.start || at >= r.start+int64(len(r.plain))) && !r.fill(at) {
			n, err := r.src.ReadAt(p[done:], at) // the corruption may lie beyond the requested range
			return done + n, err
		}
		done += copy(p[done:], r.plain[at-r.start:])
	}
	return done, nil
}

// fill decrypts a batch of chunks, starting with the chunk that contains offset at. fill reports
// whether all chunks in the batch are valid.
func (r *readAhead) fill(at int64) bool {
	if r.buf == nil {
		r.buf = aheadPool.Get().(*[aheadBytes]byte)
	}
	r.start, r.plain = at-at%chunkSize, nil
	plain := r.buf[:min(aheadBytes, r.src.size-r.start)]
	if _, err := r.src.ReadAt(plain, r.start); err != nil {
		return false
	}
	r.plain = plain
	return true
}

// release returns the buffer to the pool.
func (r *readAhead) release() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.buf != nil {
		aheadPool.Put(r.buf)
		r.buf, r.plain = nil, nil
	}
}

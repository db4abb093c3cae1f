package seal

import (
	"io"
	"sync"
)

// aheadBytes is how much plaintext a sequential reader decrypts at once.
const aheadBytes = batchChunks * chunkSize

var aheadPool = sync.Pool{New: func() any { return new([aheadBytes]byte) }}

// readAhead serves reads that follow each other from chunks that it has opened before. A table's blocks are smaller than a chunk and begin
// anywhere in it, so a compaction would otherwise read and decrypt every chunk three times.
type readAhead struct {
	src *chunkReader

	mu    sync.Mutex
	buf   *[aheadBytes]byte
	start int64  // where plain begins in the message
	plain []byte // authenticated; in buf
}

// ReadAt reads authenticated plaintext. After an error other than io.EOF the content of p must not be used.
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
			n, err := r.src.ReadAt(p[done:], at) // the damage may lie behind what was asked for
			return done + n, err
		}
		done += copy(p[done:], r.plain[at-r.start:])
	}
	return done, nil
}

// fill opens the chunks from the one that holds at, and reports whether all of them are sound.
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

// release gives the buffer back.
func (r *readAhead) release() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.buf != nil {
		aheadPool.Put(r.buf)
		r.buf, r.plain = nil, nil
	}
}

package seal

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/subtle"
	"errors"
	"fmt"
	"io"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/base/buffers"
)

// A format 1 file consists of the header followed by a Cobblestone-256 message
// (c2sp.org/chunked-encryption), which uses the header and the file's place as its context.
const (
	chunkSize   = 16 << 10
	sealedChunk = chunkSize + tagSize
	maxChunks   = 1 << 38

	cobblestoneLabel = "c2sp.org/chunked-encryption@v1+AEAD_AES_256_GCM"

	// batchChunks is the number of chunks read per call to the inner file, and writeChunks is the
	// number of chunks written.
	batchChunks = 4
	writeChunks = 14
)

// chunkKey is the key of one Cobblestone message. It is safe for concurrent use.
type chunkKey struct {
	aead cipher.AEAD
	base [nonceSize]byte
}

// newChunkKey derives the key for a message and the commitment that is stored with its ciphertext.
func newChunkKey(inputKey, salt, context []byte) (*chunkKey, []byte, error) {
	if len(inputKey) != keySize || len(salt) != saltSize {
		return nil, nil, fmt.Errorf("invalid key size %d or salt size %d", len(inputKey), len(salt))
	}
	key, base, commitment, err := fileKeys(inputKey, cobblestoneLabel, salt, context, nonceSize)
	if err != nil {
		return nil, nil, err
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, nil, err
	}
	aead, err := cipher.NewGCM(block)
	if err != nil {
		return nil, nil, err
	}
	return &chunkKey{aead: aead, base: [nonceSize]byte(base)}, commitment, nil
}

// nonce sets n to the nonce of chunk i.
func (k *chunkKey) nonce(n *[nonceSize]byte, i int64) {
	*n = k.base
	for j := 0; j < 5; j++ {
		n[nonceSize-1-j] ^= byte(i >> (8 * j))
	}
}

// plainSize returns the plaintext length of a message whose chunks occupy n bytes.
func plainSize(n int64) (int64, bool) {
	if n < tagSize {
		return 0, false
	}
	k, r := n/sealedChunk, n%sealedChunk
	if r < tagSize || k >= maxChunks {
		return 0, false
	}
	return k*chunkSize + r - tagSize, true
}

// scratch holds the temporary buffers used to read chunks.
type scratch struct {
	buf   [batchChunks * sealedChunk]byte
	nonce [nonceSize]byte
}

// scratchPool is a pool of scratch buffers.
type scratchPool struct{ pool sync.Pool }

func (p *scratchPool) get() *scratch {
	if s, ok := p.pool.Get().(*scratch); ok {
		return s
	}
	return new(scratch)
}

func (p *scratchPool) put(s *scratch) { p.pool.Put(s) }

// chunkReader provides random access to a Cobblestone message. It is safe for concurrent use if src
// is.
type chunkReader struct {
	src   io.ReaderAt
	path  string // for errors
	key   *chunkKey
	start int64 // offset of chunk 0 in src
	size  int64 // authenticated plaintext size
	pool  *scratchPool
}

// newChunkReader returns a reader for the message in src between the offsets start and physical.
// The last chunk is decrypted to authenticate the length of the message.
func newChunkReader(src io.ReaderAt, path string, key *chunkKey, start, physical int64, pool *scratchPool) (*chunkReader, error) {
	size, ok := plainSize(physical - start)
	if !ok {
		return nil, corruptAt(ErrCorrupt, path, physical, "the file is truncated, or was never finished")
	}
	r := &chunkReader{src: src, path: path, key: key, start: start, size: size, pool: pool}
	s := pool.get()
	defer pool.put(s)
	last := size / chunkSize
	sealed := s.buf[:size-last*chunkSize+tagSize]
	if err := r.fetch(sealed, last); err != nil {
		return nil, err
	}
	_, err := r.open(s, sealed[:0], sealed, last)
	return r, err
}

// fetch fills sealed with the ciphertext that starts at chunk i.
func (r *chunkReader) fetch(sealed []byte, i int64) error {
	off := r.start + i*sealedChunk
	n, err := r.src.ReadAt(sealed, off)
	if n == len(sealed) {
		return nil
	}
	if err == nil || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return corruptAt(ErrCorrupt, r.path, off+int64(n), "unexpected end of file")
	}
	return fmt.Errorf("read %s: %w", r.path, err)
}

// open decrypts sealed, which holds chunk i, and appends the plaintext to dst.
func (r *chunkReader) open(s *scratch, dst, sealed []byte, i int64) ([]byte, error) {
	r.key.nonce(&s.nonce, i)
	plain, err := r.key.aead.Open(dst, s.nonce[:], sealed, nil)
	if err != nil {
		return nil, corruptAt(ErrTampered, r.path, r.start+i*sealedChunk, "chunk %d failed authentication", i)
	}
	return plain, nil
}

// ReadAt reads authenticated plaintext. After an error other than io.EOF the content of p must not
// be used.
func (r *chunkReader) ReadAt(p []byte, off int64) (int, error) {
	if off < 0 {
		return 0, fmt.Errorf("read %s: negative offset", r.path)
	}
	if len(p) == 0 {
		return 0, nil
	}
	if off >= r.size {
		return 0, io.EOF
	}
	want := int(min(int64(len(p)), r.size-off))
	s := r.pool.get()
	defer r.pool.put(s)
	for done := 0; done < want; {
		at := off + int64(done)
		first, last := at/chunkSize, (off+int64(want)-1)/chunkSize
		count := min(last-first+1, batchChunks)
		from := first * chunkSize
		plain := min(count*chunkSize, r.size-from) // plaintext bytes of these chunks
		sealed := s.buf[:plain+count*tagSize]
		if err := r.fetch(sealed, first); err != nil {
			return 0, err
		}
		for i := first; i < first+count; i++ {
			n := int(min(chunkSize, r.size-i*chunkSize))
			chunk := sealed[:n+tagSize]
			sealed = sealed[n+tagSize:]
			skip := int(off + int64(done) - i*chunkSize)
			if skip == 0 && want-done >= n {
				if _, err := r.open(s, p[done:done:done+n], chunk, i); err != nil {
					return 0, err
				}
				done += n
				continue
			}
			body, err := r.open(s, chunk[:0], chunk, i)
			if err != nil {
				return 0, err
			}
			done += copy(p[done:want], body[skip:])
		}
	}
	if want < len(p) {
		return want, io.EOF
	}
	return want, nil
}

// verify authenticates every chunk. Before each read, it calls pace with the number of bytes to be
// read.
func (r *chunkReader) verify(pace func(int) error) error {
	s := r.pool.get()
	defer r.pool.put(s)
	for i := int64(0); i <= r.size/chunkSize; i++ {
		sealed := s.buf[:min(chunkSize, r.size-i*chunkSize)+tagSize]
		if err := pace(len(sealed)); err != nil {
			return err
		}
		if err := r.fetch(sealed, i); err != nil {
			return err
		}
		if _, err := r.open(s, sealed[:0], sealed, i); err != nil {
			return err
		}
	}
	return nil
}

// openPreamble reads and checks the preamble common to all sealed files. The caller derives the
// format-specific keys.
func openPreamble(ring *Keyring, src io.ReaderAt, path string, format uint8) (h header, preamble, classKey []byte, err error) {
	preamble = make([]byte, preambleSize)
	n, err := src.ReadAt(preamble, 0)
	if n < preambleSize {
		if err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) {
			return h, nil, nil, fmt.Errorf("read %s: %w", path, err)
		}
		return h, nil, nil, corruptAt(ErrCorrupt, path, int64(n), "the file is truncated, or was never finished")
	}
	if h, err = parseHeader(path, preamble); err != nil {
		return h, nil, nil, err
	}
	if h.format != format {
		return h, nil, nil, corruptAt(ErrTampered, path, 8, "the file has format %d, but format %d is expected", h.format, format)
	}
	classKey, err = ring.classKey(path, h)
	return h, preamble, classKey, err
}

func checkCommitment(path string, got, want []byte) error {
	if subtle.ConstantTimeCompare(got, want) != 1 {
		return corruptAt(ErrTampered, path, headerSize+saltSize, "the file was encrypted with a different key or for a different path, or its header was modified")
	}
	return nil
}

// openObject opens the format 1 file f at path, which must have been sealed for place and class c.
func openObject(ring *Keyring, f vfs.File, path, place string, c class) (*chunkReader, error) {
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	h, preamble, classKey, err := openPreamble(ring, f, path, formatObject)
	if err != nil {
		return nil, err
	}
	if h.class != c {
		return nil, corruptAt(ErrTampered, path, 9, "the file has class %s, but class %s is expected", h.class.label(), c.label())
	}
	salt := preamble[headerSize : headerSize+saltSize]
	key, commitment, err := newChunkKey(classKey, salt, sealContext(preamble, place))
	if err != nil {
		return nil, err
	}
	if err := checkCommitment(path, commitment, preamble[headerSize+saltSize:]); err != nil {
		return nil, err
	}
	if err := ring.checkSequence(path, h.number); err != nil {
		return nil, err
	}
	return newChunkReader(f, path, key, preambleSize, info.Size(), &ring.scratch)
}

// sealContext returns the context that binds a file's key to its header and place.
func sealContext(preamble []byte, place string) []byte {
	return append(append(make([]byte, 0, headerSize+len(place)), preamble[:headerSize]...), place...)
}

// objectWriter encrypts one write-once file. Each file has a unique key, so the nonce is a counter
// that starts at zero. A finalized file cannot be appended to. An objectWriter is not safe for
// concurrent use.
type objectWriter struct {
	file  vfs.File
	path  string
	key   *chunkKey
	plain []byte // partial chunk, not yet encrypted
	out   []byte // encrypted but not yet written
	index int64  // number of chunks encrypted
	size  int64  // plaintext size
	nonce [nonceSize]byte
	done  bool  // the file has been finalized
	err   error // the first error; sticky

	release func() // see Keyring.beginWriting
}

// writePool holds the buffers in which objectWriters collect ciphertext.
var writePool = new(buffers.Pool)

var errFinalized = errors.New("cannot append to an encrypted file after it has been synced or closed")

// newObjectWriter starts a format 1 file in f, which must be empty. The caller calls release once the
// file has its final name or has been abandoned.
func newObjectWriter(ring *Keyring, f vfs.File, path, place string, c class) (*objectWriter, error) {
	h, release := ring.beginWriting(place, formatObject, c, 0)
	preamble, salt := h.encode(), freshSalt()
	classKey, err := ring.classKey(path, h)
	if err != nil {
		release()
		return nil, err
	}
	key, commitment, err := newChunkKey(classKey, salt[:], sealContext(preamble, place))
	if err != nil {
		release()
		return nil, err
	}
	w := &objectWriter{file: f, path: path, key: key, plain: make([]byte, 0, chunkSize), release: release}
	w.out = append(append(append(w.out, preamble...), salt[:]...), commitment...)
	return w, nil
}

func (w *objectWriter) Write(p []byte) (int, error) {
	if w.err != nil {
		return 0, w.err
	}
	if w.done {
		return 0, fmt.Errorf("write %s: %w", w.path, errFinalized)
	}
	for n := 0; n < len(p); {
		if len(w.plain) == 0 && len(p)-n >= chunkSize {
			w.sealChunk(p[n : n+chunkSize])
			n += chunkSize
		} else {
			take := min(chunkSize-len(w.plain), len(p)-n)
			w.plain = append(w.plain, p[n:n+take]...)
			n += take
			if len(w.plain) == chunkSize {
				w.sealChunk(w.plain)
				w.plain = w.plain[:0]
			}
		}
		if len(w.out) >= writeChunks*sealedChunk {
			if err := w.flush(); err != nil {
				return 0, err
			}
		}
	}
	w.size += int64(len(p))
	return len(p), nil
}

func (w *objectWriter) sealChunk(plain []byte) {
	if w.index >= maxChunks && w.err == nil {
		w.err = fmt.Errorf("write %s: the file is too large", w.path)
	}
	if len(plain) == chunkSize && cap(w.out) < writeChunks*sealedChunk { // the file is not a small one
		w.out = append(writePool.Get((writeChunks+1)*sealedChunk), w.out...)
	}
	w.key.nonce(&w.nonce, w.index)
	w.out = w.key.aead.Seal(w.out, w.nonce[:], plain, nil)
	w.index++
}

// flush writes the encrypted chunks to the inner file.
func (w *objectWriter) flush() error {
	if w.err == nil && len(w.out) > 0 {
		_, w.err = w.file.Write(w.out)
		w.out = w.out[:0]
	}
	return w.err
}

// finalize completes the file by writing its last chunk, which is always shorter than chunkSize.
func (w *objectWriter) finalize() error {
	if w.err != nil || w.done {
		return w.err
	}
	w.done = true
	w.sealChunk(w.plain)
	clear(w.plain[:cap(w.plain)])
	err := w.flush()
	writePool.Put(w.out)
	w.plain, w.out = nil, nil
	return err
}

// sync finalizes the file and makes it durable. durable is the inner file's Sync or SyncData.
func (w *objectWriter) sync(durable func() error) error {
	if err := w.finalize(); err != nil {
		return err
	}
	if err := durable(); err != nil {
		w.err = err
	}
	return w.err
}

// close finalizes and closes the file.
func (w *objectWriter) close() error { return errors.Join(w.finalize(), w.file.Close()) }

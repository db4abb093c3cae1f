package wire

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
)

// maxPart is the maximum size of one part of a file.
const maxPart = 1 << 20

// PartWriter sends a sequence of files over one connection. Each file is a sequence of parts (a u32
// length followed by that many bytes), terminated by a part of length 0.
type PartWriter struct {
	w   io.Writer
	buf []byte
}

// NewPartWriter returns a PartWriter that sends to w.
func NewPartWriter(w io.Writer) *PartWriter {
	return &PartWriter{w: w, buf: make([]byte, 4, 4+maxPart)}
}

// Write implements io.Writer.
func (p *PartWriter) Write(b []byte) (n int, err error) {
	for n < len(b) {
		free := cap(p.buf) - len(p.buf)
		take := min(free, len(b)-n)
		p.buf = append(p.buf, b[n:n+take]...)
		n += take
		if take == free {
			if err := p.send(); err != nil {
				return n, err
			}
		}
	}
	return n, nil
}

// send writes the buffered data as one part.
func (p *PartWriter) send() error {
	binary.BigEndian.PutUint32(p.buf, uint32(len(p.buf)-4))
	_, err := p.w.Write(p.buf)
	p.buf = p.buf[:4]
	return err
}

// End terminates the current file.
func (p *PartWriter) End() error {
	if len(p.buf) > 4 {
		if err := p.send(); err != nil {
			return err
		}
	}
	return p.send()
}

// PartReader reads the files sent by a PartWriter.
type PartReader struct {
	r    io.Reader
	left int64 // bytes remaining in the current part
	file bool  // true while inside a file
	err  error // connection error
}

// NewPartReader returns a PartReader that reads from r.
func NewPartReader(r io.Reader) *PartReader { return &PartReader{r: r} }

// Err returns the error that ended the connection. It returns nil if the connection is still open
// or was closed after a complete file.
func (p *PartReader) Err() error { return p.err }

// Next skips the rest of the current file and waits for the next file, which can then be read with
// Read. It returns io.EOF if the connection was closed after a complete file.
func (p *PartReader) Next() error {
	if p.file {
		if _, err := io.Copy(io.Discard, p); err != nil {
			return err
		}
	}
	err := p.part()
	p.file = err == nil
	if !errors.Is(err, io.EOF) {
		p.err = err
	}
	return err
}

// part reads the length of a part.
func (p *PartReader) part() error {
	var size [4]byte
	if _, err := io.ReadFull(p.r, size[:]); err != nil {
		return err
	}
	if p.left = int64(binary.BigEndian.Uint32(size[:])); p.left > maxPart {
		return fmt.Errorf("part length %d exceeds the limit", p.left)
	}
	return nil
}

// Read implements io.Reader. It returns io.EOF at the end of the current file.
func (p *PartReader) Read(b []byte) (int, error) {
	if !p.file || len(b) == 0 {
		return 0, io.EOF
	}
	if p.left == 0 {
		p.file = false
		return 0, io.EOF
	}
	n, err := p.r.Read(b[:min(int64(len(b)), p.left)])
	p.left -= int64(n)
	if p.left == 0 && n > 0 && (err == nil || errors.Is(err, io.EOF)) {
		err = p.part()
	}
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	p.err = err
	return n, err
}

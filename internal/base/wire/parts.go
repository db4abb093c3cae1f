package wire

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
)

// maxPart is the most that one part of a file holds.
const maxPart = 1 << 20

// PartWriter sends files one after the other over one connection. A file is a sequence of parts (u32 length, bytes) and ends with a part of
// length 0.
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

// send sends what is in the buffer as one part.
func (p *PartWriter) send() error {
	binary.BigEndian.PutUint32(p.buf, uint32(len(p.buf)-4))
	_, err := p.w.Write(p.buf)
	p.buf = p.buf[:4]
	return err
}

// End ends the present file.
func (p *PartWriter) End() error {
	if len(p.buf) > 4 {
		if err := p.send(); err != nil {
			return err
		}
	}
	return p.send()
}

// PartReader reads what a PartWriter has sent.
type PartReader struct {
	r    io.Reader
	left int64 // of the present part
	file bool  // within a file
	err  error // of the connection
}

// NewPartReader returns a PartReader that reads from r.
func NewPartReader(r io.Reader) *PartReader { return &PartReader{r: r} }

// Err returns why the connection ended; nil if it did not, or ended after a whole file.
func (p *PartReader) Err() error { return p.err }

// Next waits for the next file, which Read returns then. It returns io.EOF if the connection ended after a whole file. What is left of the
// present file is skipped.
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
		return fmt.Errorf("a part claims %d bytes", p.left)
	}
	return nil
}

// Read implements io.Reader. It returns io.EOF at the end of the present file.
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

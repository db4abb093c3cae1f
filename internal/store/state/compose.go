package state

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"io"

	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/store/storage"
)

// If no member can read its whole state, a good one can still be composed of rows that several members have as of the same index. The
// rows travel in pages: a page is what a frame of the snapshot stream holds, and its first row has its whole key.

// Page returns the rows that follow the key after, about 256 KiB of them; an empty page is the end. If some of the rows cannot be read,
// it returns those before them, or the error if there are none.
func (s *Snapshot) Page(after []byte) ([]byte, error) {
	var span storage.Span
	if len(after) > 0 {
		span.Start = append(bytes.Clone(after), 0)
	}
	it, err := s.rows.NewIter(span)
	if err != nil {
		return nil, err
	}
	var page streamWriter
	for ok := it.First(); ok && len(page.frame) < frameBytes; ok = it.Next() {
		value := it.Value()
		if it.Err() != nil {
			break // Close returns it too
		}
		page.add(it.Key(), value)
	}
	if err := it.Close(); err != nil && page.rows == 0 {
		return nil, fmt.Errorf("state: page of a snapshot: %w", err)
	}
	return page.frame, nil
}

// Compose writes the stream of a state that i describes. page returns the page after a key.
func (i SnapshotInfo) Compose(w io.Writer, page func(after []byte) ([]byte, error)) error {
	out := &streamWriter{w: w, digest: sha256.New()}
	if err := out.begin(i); err != nil {
		return err
	}
	for {
		rows, err := page(out.last)
		if err != nil {
			return err
		}
		if len(rows) == 0 {
			return out.end()
		}
		in, d := new(streamReader), decoder{Reader: wire.Reader{B: rows}}
		for len(d.B) > 0 {
			key, value, err := in.row(&d)
			if err == nil && bytes.Compare(key, out.last) <= 0 {
				err = fmt.Errorf("%w: pages out of order", errStream)
			}
			if err == nil {
				err = out.row(key, value)
			}
			if err != nil {
				return err
			}
		}
	}
}

// Encode returns i as it stands at the beginning of a stream.
func (i SnapshotInfo) Encode() []byte { return i.append(nil) }

// Decode reads what Encode wrote.
func (i *SnapshotInfo) Decode(b []byte) (err error) {
	*i, err = decodeInfo(b)
	return err
}

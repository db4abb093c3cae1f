package state

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"

	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

// If no member can read its entire state, an intact snapshot can still be composed from the rows
// that several members hold at the same index. The rows are transferred in pages. A page has the
// same format as a frame of the snapshot stream, except that its first row contains the full key.

// ErrDiverged means that the rows of several members do not describe one state.
var ErrDiverged = errors.New("the states of the members have diverged")

// Page returns about 256 KiB of rows, starting after the specified key. An empty page marks the end
// of the snapshot. If a row cannot be read, Page returns the preceding rows. The read error is
// returned only if the first row of the page is unreadable.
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
			break // Close also returns the error
		}
		page.add(it.Key(), value)
	}
	if err := it.Close(); err != nil && page.rows == 0 {
		return nil, fmt.Errorf("state: read snapshot page: %w", err)
	}
	return page.frame, nil
}

// Compose writes a snapshot stream for the state that i describes. page must return the page that
// follows the given key. The stream contains the local rows of several members, which ReadSnapshot
// rebuilds. If the other rows contradict each other, Compose returns ErrDiverged and leaves the
// stream incomplete.
func (i SnapshotInfo) Compose(w io.Writer, page func(after []byte) ([]byte, error)) error {
	out := &streamWriter{w: w, digest: sha256.New()}
	if err := out.begin(i); err != nil {
		return err
	}
	var consistency mvcc.Consistency
	for {
		rows, err := page(out.last)
		if err != nil {
			return err
		}
		if len(rows) == 0 {
			if err := consistency.Check(); err != nil {
				return fmt.Errorf("%w: %w", ErrDiverged, err)
			}
			return out.end()
		}
		in, d := new(streamReader), decoder{B: rows}
		for len(d.B) > 0 {
			key, value, err := in.row(&d)
			if err == nil && bytes.Compare(key, out.last) <= 0 {
				err = fmt.Errorf("%w: pages out of order", errStream)
			}
			if err == nil && key[0] != machineSpace {
				err = streamError(consistency.Add(key, value))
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

// Encode returns i in the format of a snapshot stream header.
func (i SnapshotInfo) Encode() []byte { return i.append(nil) }

// Decode decodes the output of Encode.
func (i *SnapshotInfo) Decode(b []byte) (err error) {
	*i, err = decodeInfo(b)
	return err
}

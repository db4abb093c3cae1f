package storage

import (
	"bytes"
	"fmt"
	"iter"
	"slices"
)

// Batch accumulates changes that Engine.Apply makes visible atomically. If a batch changes a key
// more than once, the last change wins. Keys and values are copied. A Batch is not safe for
// concurrent use.
type Batch struct {
	b          any  // see batchOf
	freesBlobs bool // the batch deletes a value that may be in a blob file

	runs     []run
	runBytes int // upper bound on the size of the runs' rows in b
}

// Row is one change to a key.
type Row struct {
	Key, Value []byte
	Delete     bool
}

// run is a sequence of rows in key order.
type run struct {
	first []byte
	rows  iter.Seq[Row]
}

// rowOverhead bounds the bytes that a row takes in a Pebble batch besides its key and value.
const rowOverhead = 11

// AddSorted adds changes that are generated when they are needed, so that any number of them can be
// applied in little memory. The sequence must yield the same rows, in ascending key order, each time
// until the batch has been applied. It may reuse their buffers. No other change of the batch may
// have the key of one of these rows, and the key ranges of two sequences must not overlap.
func (b *Batch) AddSorted(rows iter.Seq[Row]) {
	var first []byte
	for row := range rows {
		if first == nil {
			first = bytes.Clone(row.Key)
		}
		b.runBytes += len(row.Key) + len(row.Value) + rowOverhead
	}
	b.runs = append(b.runs, run{first, rows})
}

// expand copies the rows of the runs into Pebble's batch.
func (b *Batch) expand() error {
	if err := batchOf(b).SetRepr(slices.Grow(batchOf(b).Repr(), b.runBytes)); err != nil { // Pebble would double its buffer repeatedly
		return err
	}
	for _, run := range b.runs {
		for row := range run.rows {
			if row.Delete {
				b.Delete(row.Key)
			} else {
				b.Set(row.Key, row.Value)
			}
		}
	}
	return nil
}

// Set stores value under key.
func (b *Batch) Set(key, value []byte) {
	k, v := b.Reserve(len(key), len(value))
	copy(k, key)
	copy(v, value)
}

// Reserve adds a key and value of the given lengths and returns their buffers, which the caller
// must fill before the next call on the batch. This lets callers build rows in place without a
// separate buffer.
func (b *Batch) Reserve(keyLen, valueLen int) (key, value []byte) {
	op := batchOf(b).SetDeferred(keyLen, valueLen)
	return op.Key, op.Value
}

// Delete removes key. It is not an error if the key does not exist.
func (b *Batch) Delete(key []byte) { copy(batchOf(b).DeleteDeferred(len(key)).Key, key) }

// DeleteSized is like Delete for a key whose value has valueLen bytes. The size lets the engine
// prefer the compactions that free the most space.
func (b *Batch) DeleteSized(key []byte, valueLen int) {
	b.freesBlobs = b.freesBlobs || valueLen > MaxInlineValue
	copy(batchOf(b).DeleteSizedDeferred(len(key), uint32(valueLen)).Key, key)
}

// DeleteRange removes every key in s.
func (b *Batch) DeleteRange(s Span) {
	if s.Empty() {
		return
	}
	end := s.upper()
	op := batchOf(b).DeleteRangeDeferred(len(s.Start), len(end))
	copy(op.Key, s.Start)
	copy(op.Value, end)
}

// Len returns the number of changes, without those of AddSorted.
// Only the tests in package storagetest call it.
func (b *Batch) Len() int { return int(batchOf(b).Count()) }

// Bytes returns the size of the batch's changes.
func (b *Batch) Bytes() int { return batchOf(b).Len() + b.runBytes }

// Reset empties the batch and keeps its memory.
func (b *Batch) Reset() {
	batchOf(b).Reset()
	b.freesBlobs, b.runs, b.runBytes = false, nil, 0
}

// Close releases the batch.
func (b *Batch) Close() error {
	if err := batchOf(b).Close(); err != nil {
		return fmt.Errorf("storage: close batch: %w", err)
	}
	return nil
}

// upper returns the end of the span as a non-nil key, which Pebble requires.
func (s Span) upper() []byte {
	if s.End == nil {
		return []byte{0xff}
	}
	return s.End
}

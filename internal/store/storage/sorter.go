package storage

import (
	"bufio"
	"bytes"
	"cmp"
	"container/heap"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/base/diskspace"
)

// SortBytes is the usual memory budget of a Sorter.
const SortBytes = 16 << 20

const (
	sortedRowBytes = 12       // size of a sortedRow
	runHeaderBytes = 8        // a row in a run begins with the lengths of its key and its value
	minRunBuffer   = 16 << 10 // an encrypted file is read in chunks of this size
	maxRunBuffer   = 256 << 10

	// firstSortFile keeps the names apart from those of staged tables, which count from 0.
	firstSortFile = 1_000_000_000
)

// Sorter sorts more rows than fit in memory. It writes sorted runs to one temporary file in the
// engine's directory, and merges them. Like a table, the file is encrypted and claims its space. If
// the process exits, Pebble removes the file at the next start.
type Sorter struct {
	e       *Engine
	budget  int
	purpose diskspace.Purpose
	sortBuffer

	// One run at a time is sorted and written in the background. That goroutine owns the remaining
	// fields until it has sent its result.
	spilled chan error // nil if no run is being written
	spills  bool       // a run has been started
	spare   sortBuffer
	path    string
	claim   *diskspace.Claim
	file    vfs.File // open for writing until Each reopens it for reading
	w       *bufio.Writer
	middle  []byte  // median key of the last run
	runs    []int64 // size of each run in the file
}

// sortBuffer holds rows in memory.
type sortBuffer struct {
	data []byte
	rows []sortedRow
}

// sortedRow locates a key and its value in sortBuffer.data.
type sortedRow struct{ at, keyLen, valueLen uint32 }

// NewSorter returns an empty Sorter that holds about budget bytes in memory. It must be closed.
func (e *Engine) NewSorter(budget int) *Sorter {
	return &Sorter{e: e, budget: budget, purpose: diskspace.Rewrite}
}

// Add copies a row. Keys must be unique. If the volume has no space, a later call of Add or Each
// returns diskspace.ErrFull.
func (s *Sorter) Add(key, value []byte) error {
	limit := s.budget
	if s.spills {
		limit /= 2
	}
	if len(s.data)+len(s.rows)*sortedRowBytes+len(key)+len(value) > limit && len(s.rows) > 1 {
		if err := s.awaitSpill(); err != nil {
			return err
		}
		spilled := make(chan error, 1)
		s.sortBuffer, s.spare, s.spilled, s.spills = s.spare, s.sortBuffer, spilled, true
		go func() { spilled <- s.spill(&s.spare) }()
	}
	s.rows = append(s.rows, sortedRow{uint32(len(s.data)), uint32(len(key)), uint32(len(value))})
	s.data = append(append(s.data, key...), value...)
	return nil
}

// Middle returns a key that divides the rows into two parts, neither of which is empty. The key
// belongs to the upper part. Middle is valid only after Add or Each has returned diskspace.ErrFull.
func (s *Sorter) Middle() []byte { return s.middle }

func (b *sortBuffer) key(r sortedRow) []byte { return b.data[r.at:][:r.keyLen] }

func (b *sortBuffer) sort() {
	slices.SortFunc(b.rows, func(x, y sortedRow) int { return bytes.Compare(b.key(x), b.key(y)) })
}

// awaitSpill waits for the run that is being written, if there is one.
func (s *Sorter) awaitSpill() (err error) {
	if s.spilled != nil {
		err, s.spilled = <-s.spilled, nil
	}
	return err
}

// spill appends the rows of b to the file as one run, and empties b.
func (s *Sorter) spill(b *sortBuffer) error {
	b.sort()
	if s.middle = bytes.Clone(b.key(b.rows[len(b.rows)/2])); s.file == nil {
		s.path = s.e.fs.PathJoin(s.e.dir, fmt.Sprintf("temporary.%d%s", firstSortFile+s.e.sorts.Add(1), stagedSuffix))
		s.claim = s.e.space.Claim(s.purpose)
		f, err := s.e.fs.Create(s.path, vfs.WriteCategoryUnspecified)
		if err != nil {
			return sortError(err)
		}
		s.file, s.w = f, bufio.NewWriterSize(&claimedFile{File: f, claim: s.claim, abortable: true}, maxRunBuffer)
	}
	var header [runHeaderBytes]byte
	for _, r := range b.rows { // Flush returns the first error
		binary.BigEndian.PutUint32(header[:], r.keyLen)
		binary.BigEndian.PutUint32(header[4:], r.valueLen)
		_, _ = s.w.Write(header[:])
		_, _ = s.w.Write(b.data[r.at:][:r.keyLen+r.valueLen])
	}
	if err := s.w.Flush(); err != nil {
		return sortError(err)
	}
	s.runs = append(s.runs, int64(len(b.data)+runHeaderBytes*len(b.rows)))
	b.data, b.rows = b.data[:0], b.rows[:0]
	return nil
}

func sortError(err error) error {
	return fmt.Errorf("storage: temporary file for sorting: %w", abandoned(err))
}

// Each calls f for every row in key order. The row is valid only during the call. After Each, the
// Sorter can only be closed.
func (s *Sorter) Each(f func(key, value []byte) error) error {
	s.sort()
	if err := s.awaitSpill(); err != nil {
		return err
	}
	s.spare = sortBuffer{}
	runs, err := s.openRuns()
	if err != nil {
		return sortError(err)
	}
	for rows := s.rows; len(rows) > 0 || len(runs) > 0; {
		if len(runs) == 0 || len(rows) > 0 && bytes.Compare(s.key(rows[0]), runs[0].key) < 0 {
			r := rows[0]
			if rows, err = rows[1:], f(s.key(r), s.data[r.at+r.keyLen:][:r.valueLen]); err != nil {
				return err
			}
			continue
		}
		if err := runs.advance(f); err != nil {
			return err
		}
	}
	return nil
}

// openRuns finishes the file, and returns a reader for each of its runs.
func (s *Sorter) openRuns() (runs runHeap, err error) {
	if s.file == nil {
		return nil, nil
	}
	if s.file, err = nil, s.file.Close(); err == nil {
		s.file, err = s.e.fs.Open(s.path)
	}
	if err == nil { // a scrub or a re-encryption has no reason to read the file
		err = s.e.fs.Remove(s.path)
	}
	var at int64
	for i := 0; i < len(s.runs) && err == nil; i++ {
		r := &runReader{r: bufio.NewReaderSize(io.NewSectionReader(s.file, at, s.runs[i]), min(max(s.budget/len(s.runs), minRunBuffer), maxRunBuffer))}
		runs, at, err = append(runs, r), at+s.runs[i], r.next()
	}
	heap.Init(&runs)
	return runs, err
}

// Close releases the memory and the disk space.
func (s *Sorter) Close() {
	_ = s.awaitSpill()
	if s.file != nil {
		_ = s.file.Close() // the content is no longer needed
	}
	if s.claim != nil {
		if err := s.e.fs.Remove(s.path); err != nil && !errors.Is(err, os.ErrNotExist) {
			s.e.log.Warn("failed to delete a temporary file", "error", err) // retried at the next start
		}
		s.claim.Release()
	}
	*s = Sorter{}
}

// runReader reads one run. It stops before the value of its current row, so that a merge of many
// runs holds only one value.
type runReader struct {
	r        *bufio.Reader
	key      []byte
	valueLen int
}

// next reads the key of the next row, or returns io.EOF.
func (r *runReader) next() error {
	header, err := r.r.Peek(runHeaderBytes)
	if err != nil {
		return err
	}
	keyLen := int(binary.BigEndian.Uint32(header))
	r.key, r.valueLen = slices.Grow(r.key[:0], keyLen)[:keyLen], int(binary.BigEndian.Uint32(header[4:]))
	_, _ = r.r.Discard(runHeaderBytes) // the bytes are buffered
	_, err = io.ReadFull(r.r, r.key)
	return err
}

// value reads the value of the current row.
func (r *runReader) value() ([]byte, error) {
	if r.valueLen > r.r.Size() {
		value := make([]byte, r.valueLen)
		_, err := io.ReadFull(r.r, value)
		return value, err
	}
	value, err := r.r.Peek(r.valueLen)
	_, discarded := r.r.Discard(len(value))
	return value, cmp.Or(err, discarded)
}

// runHeap implements heap.Interface. The run with the lowest key is first.
type runHeap []*runReader

func (h runHeap) Len() int           { return len(h) }
func (h runHeap) Less(i, j int) bool { return bytes.Compare(h[i].key, h[j].key) < 0 }
func (h runHeap) Swap(i, j int)      { h[i], h[j] = h[j], h[i] }
func (h *runHeap) Push(r any)        { *h = append(*h, r.(*runReader)) }
func (h *runHeap) Pop() any {
	*h = (*h)[:len(*h)-1]
	return nil
}

// advance passes the lowest row to f, and moves its run to the next row.
func (h *runHeap) advance(f func(key, value []byte) error) error {
	r := (*h)[0]
	value, err := r.value()
	if err != nil {
		return sortError(err)
	}
	if err := f(r.key, value); err != nil {
		return err
	}
	switch err := r.next(); err {
	case nil:
		heap.Fix(h, 0)
	case io.EOF:
		heap.Pop(h)
	default:
		return sortError(err)
	}
	return nil
}

// NewSorter is like Engine.NewSorter, but leaves more disk space, because the engine is serving writes.
func (s *Snapshot) NewSorter(budget int) *Sorter {
	return &Sorter{e: s.e, budget: budget, purpose: diskspace.Scratch}
}

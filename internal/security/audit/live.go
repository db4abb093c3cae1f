package audit

import (
	"errors"
	"fmt"
	"io"
	"io/fs"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/seal"
)

// ErrRotated means that rotation removed files before a Reader reached them.
var ErrRotated = fault.New(fault.Unavailable, "old audit log files were removed during the read").WithHint("retry the read")

// Reader reads the durable part of an audit log that is still being written, and verifies it as
// Read does. A Reader also detects truncation, because the Record tracks the length of the log. A
// Reader is not safe for concurrent use.
type Reader struct {
	record *Record
	s      *seal.StreamReader
	at     seal.PrevSegment   // last known end of s
	next   *seal.StreamReader // the segment after s; set once at is the final end of s
	files  int
	events uint64
	first  uint64
	last   uint64
}

// Reader returns a Reader that starts at the given segment, or at the oldest segment if the given
// segment does not exist. The caller must close the Reader.
func (r *Record) Reader(segment uint64) (*Reader, error) {
	for attempt := 0; ; attempt++ {
		paths, err := list(r.o.FS, r.o.Dir)
		if err != nil {
			return nil, fmt.Errorf("audit: %w", err)
		}
		if len(paths) == 0 {
			return nil, fmt.Errorf("audit: %w", seal.ErrTampered)
		}
		begin := numberOf(paths[0])
		if end, _ := r.newest(); segment > begin && segment <= end.Segment {
			begin = segment
		}
		x := &Reader{record: r}
		x.s, err = r.openSegment(begin)
		if errors.Is(err, fs.ErrNotExist) && attempt < 10 { // the oldest file was just pruned
			continue
		}
		if err == nil {
			x.files = 1
			err = x.extend()
		}
		if err != nil {
			return nil, errors.Join(fmt.Errorf("audit: %w", err), x.Close())
		}
		return x, nil
	}
}

func (r *Record) openSegment(number uint64) (*seal.StreamReader, error) {
	return seal.OpenStream(r.o.FS, r.o.Ring, r.path(number), false)
}

// newest returns the end of the durable part of the log and the sequence number of its last event.
func (r *Record) newest() (seal.PrevSegment, uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.tail, r.last
}

// Grown returns a channel that is closed when more of the log becomes durable or the log is closed.
func (r *Record) Grown() <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closing {
		return r.closed
	}
	if r.grown == nil {
		r.grown = make(chan struct{})
	}
	return r.grown
}

// Closed reports whether Close was called.
func (r *Record) Closed() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.closing
}

// Origin returns the ID and name of the member that writes the log.
func (r *Record) Origin() (member, name string) { return r.o.Member, r.o.Name }

// Last returns the sequence number of the newest durable event.
func (r *Record) Last() uint64 {
	_, last := r.newest()
	return last
}

// Usage returns the current size of the log and the size to which it may grow while subscribers lag
// behind. Neither size includes refusals.
func (r *Record) Usage() (size, limit int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.size + r.tail.EndOffset, r.o.MaxBytes
}

// ReaderFrom returns a Reader that starts at the newest file whose first event satisfies older, or
// at the oldest file if there is no such file.
func (r *Record) ReaderFrom(older func(Event) bool) (*Reader, error) {
	end, _ := r.newest()
	for number := end.Segment; ; number-- {
		x, err := r.Reader(number)
		if err != nil {
			return nil, err
		}
		if x.Segment() != number || number <= 1 { // reached the oldest file
			return x, nil
		}
		list, err := x.Next()
		if err != nil && !errors.Is(err, io.EOF) {
			return nil, errors.Join(err, x.Close())
		}
		if err := x.Close(); err != nil {
			return nil, err
		}
		if len(list) > 0 && older(list[0]) {
			return r.Reader(number)
		}
	}
}

// Next returns the next batch of events. It returns io.EOF if no more events are available yet, in
// which case the caller may try again later.
func (x *Reader) Next() ([]Event, error) {
	for {
		frame, _, err := x.s.Next()
		if err == nil {
			return x.take(frame)
		}
		if !errors.Is(err, io.EOF) {
			return nil, fmt.Errorf("audit: %w", err)
		}
		if x.next != nil {
			err := x.s.Close()
			x.s, x.next, x.at = x.next, nil, seal.PrevSegment{}
			x.files++
			if err != nil {
				return nil, fmt.Errorf("audit: %w", err)
			}
		}
		before := x.at
		if err := x.extend(); err != nil {
			return nil, fmt.Errorf("audit: %w", err)
		}
		if x.at == before && x.next == nil {
			return nil, io.EOF
		}
	}
}

// take decodes a frame and checks that its sequence numbers are consecutive.
func (x *Reader) take(frame []byte) (list []Event, err error) {
	err = decode(frame, func(e Event) error {
		if x.events > 0 && e.Seq != x.last+1 {
			return fmt.Errorf("%w: event %d follows event %d", ErrGap, e.Seq, x.last)
		}
		if x.events == 0 {
			x.first = e.Seq
		}
		x.last = e.Seq
		x.events++
		list = append(list, e)
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("audit: %w", err)
	}
	return list, nil
}

// extend determines how far x.s may be read. If x.s is not the newest segment, the end of x.s is
// recorded in the following segment.
func (x *Reader) extend() error {
	end, _ := x.record.newest()
	number := x.s.Segment()
	if end.Segment != number {
		next, err := x.record.openSegment(number + 1)
		if errors.Is(err, fs.ErrNotExist) {
			return x.record.missingFileError(number + 1)
		}
		if err != nil {
			return err
		}
		x.next = next
		if end = next.Prev(); end.Segment != number {
			return fmt.Errorf("%w: audit log file %d does not follow file %d", seal.ErrTampered, number+1, number)
		}
	}
	if end == x.at && x.next == nil {
		return nil
	}
	x.at = end
	return x.s.EndAt(end)
}

// missingFileError returns the error for a missing file: ErrRotated if rotation removed it, and
// seal.ErrTampered otherwise.
func (r *Record) missingFileError(number uint64) error {
	paths, err := list(r.o.FS, r.o.Dir)
	if err != nil {
		return err
	}
	if len(paths) > 0 && numberOf(paths[0]) > number {
		return ErrRotated
	}
	return fmt.Errorf("%w: audit log file %d is missing", seal.ErrTampered, number)
}

// Segment returns the number of the file that the most recent events were read from.
func (x *Reader) Segment() uint64 { return x.s.Segment() }

// Report summarizes the events read so far.
func (x *Reader) Report() Report {
	return Report{Files: x.files, Events: x.events, First: x.first, Last: x.last}
}

// Close closes the Reader's open files.
func (x *Reader) Close() error {
	var errs []error
	for _, s := range []*seal.StreamReader{x.s, x.next} {
		if s != nil {
			errs = append(errs, s.Close())
		}
	}
	x.s, x.next = nil, nil
	return errors.Join(errs...)
}

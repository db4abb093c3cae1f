package audit

import (
	"errors"
	"fmt"
	"io"
	"io/fs"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/seal"
)

// ErrRotated means that the record has removed files before a Reader has come to them.
var ErrRotated = fault.New(fault.Unavailable, "old files of the audit record were removed while they were read").WithHint("read it again")

// Reader reads the record while it is written, as far as it is durable, and verifies it as Read does. Besides, it notices if the end was cut
// off, because the Record knows how far it has written. It belongs to one goroutine.
type Reader struct {
	record *Record
	s      *seal.StreamReader
	at     seal.PrevSegment   // the end of s that is known
	next   *seal.StreamReader // the segment after s, once at is where s ends for good
	files  int
	events uint64
	first  uint64
	last   uint64
}

// Reader returns a Reader that begins with the file of that number, or with the oldest one if there is none with it. Close it.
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
		if errors.Is(err, fs.ErrNotExist) && attempt < 10 { // the oldest one was just removed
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

// newest returns the end of the durable part of the record, and the number of its last event.
func (r *Record) newest() (seal.PrevSegment, uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.tail, r.last
}

// Grown returns a channel that is closed when more of the record is durable than now, or when the record is closed.
func (r *Record) Grown() <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.ending {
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
	return r.ending
}

// Origin returns the id and the name of the member that writes the record.
func (r *Record) Origin() (member, name string) { return r.o.Member, r.o.Name }

// Last returns the number of the newest event.
func (r *Record) Last() uint64 {
	_, last := r.newest()
	return last
}

// Room returns the size of the record, and how large it may grow for subscribers that do not read.
func (r *Record) Room() (size, most int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.size + r.tail.EndOffset, r.o.MostBytes
}

// ReaderFrom returns a Reader that begins with the newest file whose first event is older than what the caller looks for.
func (r *Record) ReaderFrom(older func(Event) bool) (*Reader, error) {
	end, _ := r.newest()
	for number := end.Segment; ; number-- {
		x, err := r.Reader(number)
		if err != nil {
			return nil, err
		}
		if x.Segment() != number || number <= 1 { // the oldest one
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

// Next returns the events that were written together next, or io.EOF if there are none yet; then a later call may return some.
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

// take decodes a frame and checks the numbers of its events.
func (x *Reader) take(frame []byte) (list []Event, err error) {
	err = decode(frame, func(e Event) error {
		if x.events > 0 && e.Seq != x.last+1 {
			return fmt.Errorf("%w: %d follows %d", ErrGap, e.Seq, x.last)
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

// extend finds out how far x.s may be read. If it is not the newest segment, the next one says so.
func (x *Reader) extend() error {
	end, _ := x.record.newest()
	number := x.s.Segment()
	if end.Segment != number {
		next, err := x.record.openSegment(number + 1)
		if errors.Is(err, fs.ErrNotExist) {
			return x.record.missing(number + 1)
		}
		if err != nil {
			return err
		}
		x.next = next
		if end = next.Prev(); end.Segment != number {
			return fmt.Errorf("%w: file %d of the audit record does not follow file %d", seal.ErrTampered, number+1, number)
		}
	}
	if end == x.at && x.next == nil {
		return nil
	}
	x.at = end
	return x.s.EndAt(end)
}

// missing tells whether a file is missing because it was the oldest one, or because somebody has removed it.
func (r *Record) missing(number uint64) error {
	paths, err := list(r.o.FS, r.o.Dir)
	if err != nil {
		return err
	}
	if len(paths) > 0 && numberOf(paths[0]) > number {
		return ErrRotated
	}
	return fmt.Errorf("%w: file %d of the audit record is missing", seal.ErrTampered, number)
}

// Segment returns the number of the file that the last events came from.
func (x *Reader) Segment() uint64 { return x.s.Segment() }

// Report summarizes what was read.
func (x *Reader) Report() Report {
	return Report{Files: x.files, Events: x.events, First: x.first, Last: x.last}
}

// Close closes the files.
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

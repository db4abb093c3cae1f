package audit

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"math"

	"holdfast.dev/holdfast/internal/security/seal"
)

// The space that refusals occupy counts toward neither the size at which a file is rotated nor the
// size at which old files are removed. Refusals therefore do not affect how long other events are
// kept. The first frame of each file records how many bytes of the previous file are refusals.

// frameOverhead is what a sealed stream adds to a payload, before it pads the frame to a multiple
// of 8 bytes.
const frameOverhead = 48

// refusalBytes returns the space that the refusals among events occupy. frame is the encoding of
// events.
func refusalBytes(events []Event, frame []byte) (n int64) {
	rest := frame[1:]
	for i := range events {
		end := bytes.IndexByte(rest, '\n') + 1
		if rest = rest[end:]; events[i].isRefusal() {
			n += int64(end)
		}
	}
	if n == int64(len(frame)-1) {
		return (int64(len(frame)) + frameOverhead + 7) &^ 7
	}
	return n
}

// scanFile reads a file to its end. It returns the sequence number of the last event, or 0 if the
// file has no events, and the space that refusals occupy.
func scanFile(s *seal.StreamReader) (last uint64, refused int64, err error) {
	for {
		frame, _, err := s.Next()
		if errors.Is(err, io.EOF) {
			return last, refused, nil
		}
		var list []Event
		if err == nil {
			err = decode(frame, func(e Event) error {
				last, list = e.Seq, append(list, e)
				return nil
			})
		}
		if err != nil {
			return 0, 0, err
		}
		refused += refusalBytes(list, frame)
	}
}

// refusalContext returns the stream context of a file whose predecessor has n bytes of refusals.
func refusalContext(n int64) []byte {
	if n == 0 {
		return nil
	}
	return binary.BigEndian.AppendUint64(nil, uint64(n))
}

// refusedIn returns the space that refusals occupy in a file. If the next file does not record
// that space, the whole file counts as other events.
func (r *Record) refusedIn(number uint64) int64 {
	n, ok := r.refused[number]
	if ok {
		return n
	}
	if next, err := r.openSegment(number + 1); err == nil {
		if c := next.Context(); len(c) == 8 {
			n = int64(min(binary.BigEndian.Uint64(c), math.MaxInt32))
		}
		if err := next.Close(); err != nil {
			r.o.Logger.Warn("failed to close an audit log file", "error", err)
		}
	}
	r.refused[number] = n
	return n
}

// prune removes the oldest files until the log is within its size limit.
func (r *Record) prune() {
	paths, err := list(r.o.FS, r.o.Dir)
	if err != nil {
		r.o.Logger.Warn("failed to list the audit log files", "error", err)
		return
	}
	var total int64
	sizes := make([]int64, len(paths))
	for i, p := range paths {
		refused := r.refusedIn(numberOf(p))
		if info, statErr := r.o.FS.Stat(p); statErr != nil {
			err = statErr
		} else {
			sizes[i] = max(info.Size()-refused, 0)
			total += sizes[i]
		}
	}
	if err != nil {
		r.o.Logger.Warn("failed to get the size of an audit log file", "error", err)
	}
	held := r.oldestNeededSegment()
	for i := 0; err == nil && i < len(paths)-keepFiles && total > r.o.KeepBytes; i++ {
		if numberOf(paths[i]) >= held && total <= r.o.MaxBytes {
			break
		}
		if err := r.o.FS.Remove(paths[i]); err != nil {
			r.o.Logger.Warn("failed to remove an old audit log file", "error", err)
			break
		}
		total -= sizes[i]
		delete(r.refused, numberOf(paths[i]))
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.size, r.refusals.Bytes = total-sizes[len(sizes)-1], 0
	for _, p := range paths {
		r.refusals.Bytes += r.refused[numberOf(p)]
	}
}

// settle ends the reservations of events after a write, in which refusals took refused bytes.
func (r *Record) settle(events []Event, refused int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := range events {
		r.refusals.reserved -= events[i].reserved
	}
	r.refusals.Bytes += refused
	r.size -= refused // Usage adds the length of the newest file
}

package audit

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/seal"
)

// ErrGap means that events are missing from the middle of the audit log.
var ErrGap = fault.New(fault.Corrupt, "events are missing from the audit log")

// errFrame means that a frame is authentic but malformed.
var errFrame = fault.New(fault.Corrupt, "malformed frame in the audit log")

// encode encodes the events as one frame, numbering them from seq.
func encode(list []Event, seq uint64) ([]byte, error) {
	out := bytes.NewBuffer([]byte{frameVersion})
	enc := json.NewEncoder(out) // ends each event with a newline
	enc.SetEscapeHTML(false)
	for i := range list {
		e := list[i]
		e.Seq = seq + uint64(i)
		if err := enc.Encode(e); err != nil {
			return nil, err
		}
	}
	return out.Bytes(), nil
}

// decode calls f with each event of a frame.
func decode(frame []byte, f func(Event) error) error {
	if len(frame) == 0 || frame[0] != frameVersion {
		return errFrame
	}
	dec := json.NewDecoder(bytes.NewReader(frame[1:]))
	dec.DisallowUnknownFields()
	for {
		var e Event
		err := dec.Decode(&e)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return fmt.Errorf("%w: %w", errFrame, err)
		}
		if err := f(e); err != nil {
			return err
		}
	}
}

func events(s *seal.StreamReader, f func(Event) error) error {
	for {
		frame, _, err := s.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if err := decode(frame, f); err != nil {
			return err
		}
	}
}

// Report summarizes the events found by Read.
type Report struct {
	Files       int
	Events      uint64
	First, Last uint64 // sequence numbers; 0 if there are no events
}

// Read calls f for every event, oldest first, and verifies the chain. It returns an error if a file
// is corrupt, has been replaced or is missing from the middle of the chain, or if an event is
// missing. Read never modifies the log.
func Read(fs vfs.FS, ring *seal.Keyring, dir string, f func(Event) error) (Report, error) {
	var report Report
	paths, err := list(fs, dir)
	if err != nil {
		return report, fmt.Errorf("audit: %w", err)
	}
	readers, _, err := seal.OpenChain(fs, ring, paths)
	if err != nil {
		return report, fmt.Errorf("audit: %w", err)
	}
	for _, s := range readers {
		if err == nil {
			report.Files++
			err = events(s, func(e Event) error {
				switch {
				case report.Events == 0:
					report.First = e.Seq
				case e.Seq != report.Last+1:
					return fmt.Errorf("%w: event %d follows event %d", ErrGap, e.Seq, report.Last)
				}
				report.Last = e.Seq
				report.Events++
				return f(e)
			})
		}
		if cerr := s.Close(); err == nil {
			err = cerr
		}
	}
	if err != nil {
		return report, fmt.Errorf("audit: %w", err)
	}
	return report, nil
}

package seal

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// defaultScrubRate is the default read rate of Scrub, in bytes per second.
const defaultScrubRate = 16 << 20

// Finding describes a file that failed verification.
type Finding struct {
	Path   string
	Offset int64  // file offset of the problem, or -1 if it concerns the whole file
	Kind   string // "tampered", "corrupt", "rolled back", "unsealed" or "unreadable"
	Err    error
}

// Scrub verifies every sealed file under dir, which is the keyring's directory or a subdirectory of
// it. Scrub checks the KEYRING, every chunk of every object, and every frame of every stream up to
// the end recorded in the next segment. Scrub skips files that are being written through this
// keyring, temporary files left by a crash, and the torn tail of a stream.
//
// Scrub reads at most rate bytes per second, or 16 MiB per second if rate is 0. Each finding is
// passed to report and does not stop the scan. Scrub returns an error only if ctx is done or a
// directory cannot be listed.
func Scrub(ctx context.Context, fs vfs.FS, ring *Keyring, dir string, rate int, report func(Finding)) error {
	if rate <= 0 {
		rate = defaultScrubRate
	}
	s := &scrubber{ctx: ctx, fs: fs, ring: ring, rate: rate, report: report}
	return s.dir(dir)
}

type scrubber struct {
	ctx    context.Context
	fs     vfs.FS
	ring   *Keyring
	rate   int // bytes per second
	report func(Finding)

	pendingSleep time.Duration // accumulated delay that is still too short to sleep for
}

// pace sleeps as needed to stay within the rate limit when n more bytes are read.
func (s *scrubber) pace(n int) error {
	s.pendingSleep += time.Duration(float64(n) / float64(s.rate) * float64(time.Second))
	if s.pendingSleep < 10*time.Millisecond {
		return s.ctx.Err()
	}
	t := time.NewTimer(s.pendingSleep)
	defer t.Stop()
	s.pendingSleep = 0
	select {
	case <-s.ctx.Done():
		return s.ctx.Err()
	case <-t.C:
		return nil
	}
}

func (s *scrubber) dir(dir string) error {
	names, err := s.fs.List(dir)
	if errors.Is(err, os.ErrNotExist) {
		return nil // removed concurrently
	}
	if err != nil {
		return err
	}
	slices.Sort(names)
	for i, name := range names {
		if err := s.ctx.Err(); err != nil {
			return err
		}
		path := s.fs.PathJoin(dir, name)
		info, err := s.fs.Stat(path)
		switch {
		case errors.Is(err, os.ErrNotExist):
			continue
		case err != nil:
			s.addFinding(path, err)
			continue
		case info.IsDir():
			if name == "lost+found" {
				continue
			}
			if err := s.dir(path); err != nil {
				return err
			}
			continue
		}
		next := ""
		if j := slices.IndexFunc(names[i+1:], func(n string) bool { return extension(n) == extension(name) }); j >= 0 {
			next = s.fs.PathJoin(dir, names[i+1+j])
		}
		if err := s.file(path, name, next); err != nil {
			return err
		}
	}
	return nil
}

// extension returns what follows the last dot of a name.
func extension(name string) string { return name[strings.LastIndexByte(name, '.')+1:] }

// file verifies one file. If the file is a segment, next is the path of the following segment. An
// error is returned only if ctx is done.
func (s *scrubber) file(path, name, next string) error {
	if name == lockName || strings.HasSuffix(name, tempSuffix) {
		return nil
	}
	place, err := s.ring.place(path)
	if err != nil {
		s.addFinding(path, err)
		return nil
	}
	if s.ring.isWriting(place) {
		return nil
	}
	if path == s.ring.path {
		err = s.keyring()
	} else {
		err = s.sealed(path, name, place, next)
	}
	if s.ctx.Err() != nil {
		return s.ctx.Err()
	}
	if err == nil || errors.Is(err, os.ErrNotExist) || s.ring.isWriting(place) {
		return nil
	}
	s.addFinding(path, err)
	return nil
}

func (s *scrubber) keyring() error {
	raw, err := readLimited(s.fs, s.ring.path, maxKeyringSize)
	if err != nil {
		return err
	}
	f, body, mac, err := parseRing(raw)
	if err != nil {
		return err
	}
	want, err := s.ring.mac(body)
	if err != nil {
		return err
	}
	if string(want) != string(mac) {
		return fmt.Errorf("%s: %w", s.ring.path, ErrTampered)
	}
	if own := s.ring.sequence(); f.sequence < own {
		return corruptAt(ErrRolledBack, s.ring.path, 12, "the keyring on disk has sequence %d, but sequence %d is in use", f.sequence, own)
	}
	return nil
}

func (s *scrubber) sealed(path, name, place, next string) error {
	f, err := s.fs.Open(path, vfs.SequentialReadsOption)
	if err != nil {
		return err
	}
	defer f.Close() // read-only, so the error does not matter
	head := make([]byte, headerSize)
	n, err := f.ReadAt(head, 0)
	if err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) {
		return err
	}
	if n < len(magicFile) || string(head[:len(magicFile)]) != magicFile {
		if blank, err := blankFrom(f, 0); err != nil || blank {
			return err // preallocated for a stream, or left by a crash before the first write
		}
		if allZero(head[:n]) {
			return corruptAt(ErrCorrupt, path, 0, "the header is missing")
		}
		return errUnsealed
	}
	h, err := parseHeader(path, head[:n])
	if err != nil {
		return err
	}
	if want, c := classify(name); want != kindUnknown && c != h.class {
		return corruptAt(ErrTampered, path, 9, "the file has class %s, but class %s is expected", h.class.label(), c.label())
	}
	if h.format == formatStream {
		return s.stream(path, place, next, h.class)
	}
	r, err := openObject(s.ring, f, path, place, h.class)
	if err != nil {
		return err
	}
	return r.verify(s.pace)
}

func (s *scrubber) stream(path, place, next string, c class) error {
	r, err := openStream(s.fs, s.ring, path, place, c, true)
	if errors.Is(err, ErrIncomplete) {
		return nil
	}
	if err != nil {
		return err
	}
	defer r.Close() // read-only, so the error does not matter
	if c == classLog && next != "" {
		s.attest(r, next)
	}
	for {
		payload, _, err := r.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if err := s.pace(len(payload) + frameHead + frameExtra); err != nil {
			return err
		}
	}
}

// attest sets the expected end of r from the segment at next. If next cannot be opened, the error
// is reported when next itself is scrubbed.
func (s *scrubber) attest(r *StreamReader, next string) {
	n, err := OpenStream(s.fs, s.ring, next, true)
	if err != nil {
		return
	}
	defer n.Close() // read-only, so the error does not matter
	prevEnd := n.Prev()
	if n.segment != r.segment+1 || prevEnd.Segment != r.segment {
		s.addFinding(next, corruptAt(ErrTampered, next, preambleSize, "segment %d follows segment %d: a segment is missing or was replaced", n.segment, r.segment))
		return
	}
	r.end = &prevEnd
}

var errUnsealed = fault.New(fault.Corrupt, "the file is not encrypted")

func (s *scrubber) addFinding(path string, err error) {
	f := Finding{Path: path, Offset: -1, Kind: "unreadable", Err: err}
	var d *corruptionError
	if errors.As(err, &d) {
		f.Offset = d.offset
	}
	switch {
	case errors.Is(err, errUnsealed):
		f.Kind = "unsealed"
	case errors.Is(err, ErrRolledBack):
		f.Kind = "rolled back"
	case errors.Is(err, ErrTampered):
		f.Kind = "tampered"
	case errors.Is(err, ErrCorrupt):
		f.Kind = "corrupt"
	}
	s.report(f)
}

package seal

import (
	"context"
	"errors"
	"io"
	"os"
	"slices"
	"strings"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/layout"
)

// Finding describes a file that failed verification.
type Finding struct {
	Path   string
	Offset int64  // file offset of the problem, or -1 if it concerns the whole file
	Kind   string // "tampered", "corrupt", "rolled back", "unsealed", "unreadable" or "missing"
	Err    error
}

// Scrub verifies every sealed file under dir, which is the keyring's directory or a subdirectory of
// it. Scrub checks the KEYRING, every chunk of every object, and every frame of every stream up to
// the end recorded in the next segment. Scrub skips files that are being written through this
// keyring, temporary files left by a crash, and the torn tail of a stream.
//
// Each finding is passed to report and does not stop the scan. Scrub returns an error only if ctx is
// done, a directory cannot be listed, or the process has reached its limit on open files.
func Scrub(ctx context.Context, fs vfs.FS, ring *Keyring, dir string, pace Pace, report func(Finding)) error {
	s := &scrubber{Pace: pace, ctx: ctx, fs: fs, ring: ring, report: report}
	return s.dir(dir)
}

type scrubber struct {
	pacer
	fs     vfs.FS
	ring   *Keyring
	report func(Finding)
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
			if name == layout.LostFound {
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
// error is returned only if ctx is done or no file descriptor is free.
func (s *scrubber) file(path, name, next string) error {
	if name == layout.Lock || strings.HasSuffix(name, tempSuffix) {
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
		err = s.ring.Intact()
	} else {
		err = s.sealed(path, name, place, next)
	}
	if s.ctx.Err() != nil {
		return s.ctx.Err()
	}
	if errors.Is(err, syscall.EMFILE) { // says nothing about the file
		return err
	}
	if err == nil || errors.Is(err, os.ErrNotExist) || s.ring.isWriting(place) {
		return nil
	}
	s.addFinding(path, err)
	return nil
}

func (s *scrubber) sealed(path, name, place, next string) error {
	oldest := s.ring.Generations()[0] // before the file is opened, because a rotation may finish at any time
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
	if h.generation < oldest && h.store == s.ring.storeID() {
		return corruptAt(ErrTampered, path, 12, "the file's root key generation %d has been destroyed", h.generation)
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
	if d, ok := errors.AsType[*corruptionError](err); ok {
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

package seal

import (
	"errors"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// OpenChain opens consecutive segments, oldest first, and checks that each segment refers to its
// predecessor. Every reader except the last stops at the end recorded in the next segment. The torn
// tail of an earlier crash is therefore skipped, and reading a truncated or replaced segment to its
// end returns ErrTampered.
//
// If a crash interrupted the creation of the last segment, that segment contains no frames and is
// not included in readers. The path of the incomplete segment is returned as stale, and the caller
// must remove the file before creating the segment again.
func OpenChain(fs vfs.FS, ring *Keyring, paths []string) (readers []*StreamReader, stale string, err error) {
	defer func() {
		if err == nil {
			return
		}
		for _, r := range readers {
			err = errors.Join(err, r.Close())
		}
		readers = nil
	}()
	for i, path := range paths {
		newest := i == len(paths)-1
		r, err := OpenStream(fs, ring, path, newest)
		if newest && errors.Is(err, ErrIncomplete) {
			stale = path
			break
		}
		if err != nil {
			return readers, "", err
		}
		readers = append(readers, r)
		if i == 0 {
			continue
		}
		before, prevEnd := readers[i-1], r.Prev()
		if r.segment != before.segment+1 || prevEnd.Segment != before.segment {
			return readers, "", corruptAt(ErrTampered, path, preambleSize, "segment %d follows segment %d, but the preceding file is segment %d: a segment is missing or was replaced", r.segment, prevEnd.Segment, before.segment)
		}
		before.end = &prevEnd
	}
	if n := len(readers); n > 0 {
		readers[n-1].newest = true
	}
	return readers, stale, nil
}

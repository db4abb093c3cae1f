package replica

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/security/seal"
)

// segment is one file of the log. Its frames field lists the frames that contain valid entries, in
// order and without overlap.
type segment struct {
	number uint64
	path   string
	frames []frame
	bytes  int64
	// allocated is the size of the file when it was created, or the regular size of a segment if that
	// was in an earlier run.
	allocated int64

	// These fields are guarded by raftLog.mu.
	handle  frameReader
	readers int  // goroutines that are reading a frame
	dropped bool // the last reader closes handle
}

// frameReader is a *seal.StreamWriter for a segment created in this run, and a *seal.StreamReader
// for a segment from an earlier run.
type frameReader interface {
	ReadFrame(ref seal.FrameRef) ([]byte, error)
	Close() error
}

// frame locates the entries [first, first+count).
type frame struct {
	first uint64
	count uint32
	ref   seal.FrameRef
}

// last returns the index of the last valid entry in s; ok is false if there is none.
func (s *segment) last() (index uint64, ok bool) {
	if len(s.frames) == 0 {
		return 0, false
	}
	f := s.frames[len(s.frames)-1]
	return f.first + uint64(f.count) - 1, true
}

// truncate drops the entries at and after index.
func (s *segment) truncate(index uint64) {
	for len(s.frames) > 0 {
		f := &s.frames[len(s.frames)-1]
		if f.first < index {
			f.count = uint32(min(uint64(f.count), index-f.first))
			return
		}
		s.frames = s.frames[:len(s.frames)-1]
	}
}

// find returns the frame that holds index.
func (s *segment) find(index uint64) (frame, bool) {
	i, exact := slices.BinarySearchFunc(s.frames, index, func(f frame, index uint64) int {
		switch {
		case f.first+uint64(f.count) <= index:
			return -1
		case f.first > index:
			return 1
		}
		return 0
	})
	if !exact {
		return frame{}, false
	}
	return s.frames[i], true
}

const segmentSuffix = ".seg"

func segmentName(number uint64) string { return fmt.Sprintf("%016x%s", number, segmentSuffix) }

// listSegments returns the numbers of the segments in dir in order. They must be consecutive.
func listSegments(fs vfs.FS, dir string) ([]uint64, error) {
	names, err := fs.List(dir)
	if isNotExist(err) {
		return nil, ErrRolledBack.WithHint("the log (%s) is missing; %s", dir, rejoinHint)
	}
	if err != nil {
		return nil, fmt.Errorf("failed to list the log: %w", err)
	}
	var numbers []uint64
	for _, name := range names {
		hex, ok := strings.CutSuffix(name, segmentSuffix)
		if n, err := strconv.ParseUint(hex, 16, 64); ok && err == nil && segmentName(n) == name { // files with other names are ignored
			numbers = append(numbers, n)
		}
	}
	slices.Sort(numbers)
	for i, n := range numbers {
		if n != numbers[0]+uint64(i) {
			return nil, ErrRolledBack.WithHint("log segment %s is missing; %s", segmentName(numbers[0]+uint64(i)), rejoinHint)
		}
	}
	return numbers, nil
}

package seal

import (
	"errors"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/base/diskspace"
	"holdfast.dev/holdfast/internal/base/layout"
)

// Files identifies the sealed files of a keyring.
type Files struct {
	FS   vfs.FS // must not come from Keyring.Guard
	Ring *Keyring
	// Space is the volume on which Reencrypt claims space. It defaults to the volume of the keyring.
	Space *diskspace.Volume
	// Own reports whether the file or directory at path is one that the program creates. Other
	// directories are skipped. Other files, such as an operator's copies, are re-encrypted if
	// possible, but do not keep a generation alive.
	Own func(path string) bool
}

// Usage is the space that the files of one generation occupy.
type Usage struct {
	Generation uint32
	Files      int
	Bytes      int64
}

// surveyed is a sealed file that a scan has found.
type surveyed struct {
	path string
	next string // for a segment, the path of its successor, if there is one
	size int64
	head header
	own  bool
}

func (f surveyed) temporary() bool { return strings.HasSuffix(f.path, tempSuffix) }

// Survey reads the header of every file and returns the usage of each generation in the keyring,
// oldest first.
func (s Files) Survey() ([]Usage, error) {
	files, _, err := s.walk(s.Ring.dir)
	return s.usage(files), err
}

func (s Files) usage(files []surveyed) []Usage {
	var usage []Usage
	for _, g := range s.Ring.Generations() {
		u := Usage{Generation: g}
		for _, f := range files {
			if f.own && f.head.generation == g {
				u.Files++
				u.Bytes += f.size
			}
		}
		usage = append(usage, u)
	}
	return usage
}

// walk returns the sealed files and the directories at and below dir. It continues after an error.
func (s Files) walk(dir string) (files []surveyed, dirs []string, failed error) {
	names, err := s.FS.List(dir)
	if errors.Is(err, os.ErrNotExist) && dir != s.Ring.dir {
		return nil, nil, nil // removed concurrently
	}
	if err != nil {
		return nil, nil, err
	}
	slices.Sort(names)
	dirs = []string{dir}
	for _, name := range names {
		f := surveyed{path: s.FS.PathJoin(dir, name)}
		f.own = s.Own(f.path)
		info, err := s.FS.Stat(f.path)
		switch {
		case err != nil:
		case info.IsDir() && f.own && name != layout.LostFound && !f.temporary():
			below, more, err := s.walk(f.path)
			files, dirs, failed = append(files, below...), append(dirs, more...), errors.Join(failed, err)
		case info.Mode().IsRegular() && name != layout.Lock: // closing LOCK would release the lock
			var ok bool
			if f.head, ok, err = s.header(f.path); ok {
				f.size = info.Size()
				files = append(files, f)
			}
		}
		if err != nil && f.own && !f.temporary() && !errors.Is(err, os.ErrNotExist) {
			failed = errors.Join(failed, err)
		}
	}
	linkSegments(s.FS, dir, files)
	return files, dirs, failed
}

// linkSegments sets the successor of each segment in dir. The files are sorted by name.
func linkSegments(fs vfs.FS, dir string, files []surveyed) {
	var previous *surveyed
	for i := range files {
		f := &files[i]
		if f.head.class != classLog || !f.own || f.temporary() || fs.PathDir(f.path) != dir {
			continue
		}
		if previous != nil {
			previous.next = f.path
		}
		previous = f
	}
}

// header reads a file's header. The ok result is false if the file is not a sealed file of this
// keyring, or if nothing has been written to it yet.
func (s Files) header(path string) (h header, ok bool, err error) {
	f, err := s.FS.Open(path)
	if err != nil {
		return h, false, err
	}
	defer f.Close() // read-only, so the error does not matter
	head := make([]byte, headerSize)
	n, err := f.ReadAt(head, 0)
	if err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) {
		return h, false, err
	}
	if n < headerSize || string(head[:len(magicFile)]) != magicFile {
		return h, false, nil
	}
	h, err = parseHeader(path, head)
	return h, err == nil && h.store == s.Ring.storeID(), err
}

package auditexport

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
)

// fileSink appends lines to a file. Somebody may rename or remove it at any time: the next batch goes to a new one.
type fileSink struct {
	path string
	file *os.File
	size int64 // behind the last whole line; -1: it is no regular file
}

func (s *fileSink) send(_ context.Context, lines [][]byte) error {
	if s.file != nil && !s.same() {
		s.close()
	}
	if s.file == nil {
		if err := s.open(); err != nil {
			return err
		}
	}
	text := append(bytes.Join(lines, []byte("\n")), '\n')
	_, err := s.file.Write(text)
	if s.size < 0 {
		return err
	}
	if err == nil {
		err = s.file.Sync()
	}
	if err != nil { // of a full disk: the part that was written must not look like an event
		return errors.Join(err, s.file.Truncate(s.size))
	}
	s.size += int64(len(text))
	return nil
}

// same reports whether the open file still has its name and nobody has shortened it.
func (s *fileSink) same() bool {
	here, err := s.file.Stat()
	if err != nil {
		return false
	}
	there, err := os.Stat(s.path)
	return err == nil && os.SameFile(here, there) && (s.size < 0 || here.Size() == s.size)
}

func (s *fileSink) open() error {
	f, err := os.OpenFile(s.path, os.O_CREATE|os.O_RDWR|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	info, err := f.Stat()
	if err == nil && !info.Mode().IsRegular() { // such as /dev/stdout
		s.file, s.size = f, -1
		return nil
	}
	if err == nil {
		s.size, err = endLine(f, info.Size())
	}
	if err == nil && s.size == 0 {
		err = syncDir(filepath.Dir(s.path)) // a new file's name must be as durable as its lines
	}
	if err != nil {
		return errors.Join(fmt.Errorf("%s: %w", s.path, err), f.Close())
	}
	s.file = f
	return nil
}

func syncDir(name string) error {
	d, err := os.Open(name)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// endLine makes sure that the file ends with a whole line, and returns its size. A crash can leave part of an event, which is sent again: it is
// cut off. Anything else gets a newline.
func endLine(f *os.File, size int64) (int64, error) {
	at := max(size-batchBytes, 0)
	end := make([]byte, size-at)
	if _, err := f.ReadAt(end, at); err != nil && !errors.Is(err, io.EOF) {
		return 0, err
	}
	last := end[bytes.LastIndexByte(end, '\n')+1:]
	switch {
	case len(last) == 0:
		return size, nil
	case bytes.HasPrefix(last, []byte(`{"record":"`)):
		size -= int64(len(last))
		return size, f.Truncate(size)
	}
	_, err := f.Write([]byte("\n"))
	return size + 1, err
}

func (s *fileSink) close() {
	if s.file != nil {
		s.file.Close() // everything that counts was synced
		s.file = nil
	}
}

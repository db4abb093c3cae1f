package auditexport

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"syscall"

	"holdfast.dev/holdfast/internal/base/fsync"
	"holdfast.dev/holdfast/internal/base/wait"
)

// fileSink appends lines to a file. The file may be renamed or removed at any time, in which case
// the next batch goes to a new file.
type fileSink struct {
	path string
	file *os.File
	size int64 // offset after the last complete line; -1 if not a regular file
}

func (s *fileSink) send(ctx context.Context, lines [][]byte) error {
	if s.file != nil && !s.same() {
		s.close()
	}
	if s.file == nil {
		if err := s.open(); err != nil {
			return err
		}
	}
	text := append(bytes.Join(lines, []byte("\n")), '\n')
	if s.size < 0 {
		return s.stream(ctx, text)
	}
	_, err := s.file.Write(text)
	if err == nil {
		err = s.file.Sync()
	}
	if err != nil { // for example a full disk; remove the partial write
		return errors.Join(err, s.file.Truncate(s.size))
	}
	s.size += int64(len(text))
	return nil
}

// stream writes to a pipe or device. A reader that has stalled must not block the member's shutdown.
func (s *fileSink) stream(ctx context.Context, text []byte) error {
	f := s.file
	defer context.AfterFunc(ctx, func() { f.Close() })() // interrupts the write
	for {
		n, err := f.Write(text)
		if !errors.Is(err, syscall.EAGAIN) { // Go does not poll named pipes on macOS
			return err
		}
		if text = text[n:]; !wait.For(ctx, batchDelay) {
			return ctx.Err()
		}
	}
}

// same reports whether the open file is still at its path and has not been truncated.
func (s *fileSink) same() bool {
	here, err := s.file.Stat()
	if err != nil {
		return false
	}
	there, err := os.Stat(s.path)
	return err == nil && os.SameFile(here, there) && (s.size < 0 || here.Size() == s.size)
}

func (s *fileSink) open() error {
	flag := os.O_CREATE | os.O_RDWR | os.O_APPEND
	if info, err := os.Stat(s.path); err == nil && info.Mode()&os.ModeNamedPipe != 0 {
		flag = os.O_WRONLY | syscall.O_NONBLOCK // as its own reader, the sink would accept events that nothing reads
	}
	f, err := os.OpenFile(s.path, flag, 0o600)
	if errors.Is(err, syscall.ENXIO) && flag&os.O_WRONLY != 0 {
		return fmt.Errorf("no process reads the pipe %s", s.path)
	}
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
		err = fsync.Dir(filepath.Dir(s.path)) // a new file's directory entry must be durable too
	}
	if err != nil {
		return errors.Join(fmt.Errorf("%s: %w", s.path, err), f.Close())
	}
	s.file = f
	return nil
}

// endLine ensures that the file ends with a complete line, and returns the file's size. A partial
// event left by a crash is truncated, because the event will be sent again. Any other partial line
// is terminated with a newline.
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
		s.file.Close() // all delivered data has been synced
		s.file = nil
	}
}

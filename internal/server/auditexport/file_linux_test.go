package auditexport

import (
	"bufio"
	"context"
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestPipeAcceptsEventsOnlyWithReader(t *testing.T) {
	s := &fileSink{path: filepath.Join(t.TempDir(), "pipe")}
	defer s.close()
	testkit.Check(t, syscall.Mkfifo(s.path, 0o600))
	for _, when := range []string{"before the first reader", "after the reader has exited"} {
		if err := s.send(t.Context(), [][]byte{[]byte("unread")}); err == nil {
			t.Fatalf("an event counts as delivered %s", when)
		}
		reader, err := os.OpenFile(s.path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
		testkit.Check(t, err)
		testkit.Check(t, s.send(t.Context(), [][]byte{[]byte("event")}))
		if line, err := bufio.NewReader(reader).ReadString('\n'); line != "event\n" {
			t.Errorf("read %q (%v), want the event", line, err)
		}
		testkit.Check(t, reader.Close())
	}
}

func TestFullPipeDoesNotBlockShutdown(t *testing.T) {
	s := &fileSink{path: filepath.Join(t.TempDir(), "pipe")}
	testkit.Check(t, syscall.Mkfifo(s.path, 0o600))
	reader, err := os.OpenFile(s.path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	testkit.Check(t, err)
	defer reader.Close()
	testkit.Check(t, s.open())
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		defer cancel()
		_, _ = reader.Read(make([]byte, 1)) // waits until the write has begun
	}()
	if err := s.send(ctx, [][]byte{make([]byte, 4<<20)}); !errors.Is(err, os.ErrClosed) {
		t.Errorf("got %v, want %v", err, os.ErrClosed)
	}
}

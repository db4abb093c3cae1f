//go:build unix

package auditexport

import (
	"bufio"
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

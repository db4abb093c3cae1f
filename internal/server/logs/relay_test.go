package logs

import (
	"bytes"
	"log/slog"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"holdfast.dev/holdfast/internal/base/config"
)

func TestStoppedReaderGetsBacklogAndCount(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var l Log
		var got []string
		resume := make(chan struct{})
		send := l.relay(func(_ slog.Level, line []byte) {
			<-resume
			got = append(got, strings.TrimSpace(string(line)))
		}, styleSyslog)
		for _, text := range []string{"a", "b", "c", "d", "e"} {
			send(slog.LevelInfo, []byte(text+strings.Repeat(" ", maxBacklog/2)))
		}
		send(LevelFatal, []byte("fatal"))
		if err := l.Close(); err != nil {
			t.Error(err)
		}
		close(resume)
		synctest.Wait()
		send(slog.LevelInfo, []byte("awaited"))
		if want := []string{"a", "b", "dropped log lines, because the output was not being read lines=3", "fatal", "awaited"}; !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

func TestUnreadPipeDoesNotAffectOtherOutputs(t *testing.T) {
	t.Parallel()
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	var other bytes.Buffer
	l, err := Open(config.Log{Outputs: []string{"stderr", "stdout"}}, Streams{Stderr: w, Stdout: &other})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	l.Info(strings.Repeat("x", maxBacklog))
	NewText(w).Info("the pipe is full")
	r.Close()
	l.Info("the pipe is closed")
	if got := strings.Count(other.String(), "\n"); got != 2 {
		t.Errorf("the other output has %d lines, want 2", got)
	}
}

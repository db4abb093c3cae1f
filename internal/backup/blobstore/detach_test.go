package blobstore

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// TestPlaceThatHangs: a call that does not return ends with its context. The next one waits until the place answers again. Opening a pipe that
// nobody writes to plays the server that is gone.
func TestPlaceThatHangs(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	pipe := filepath.Join(dir, "pipe")
	if err := syscall.Mkfifo(pipe, 0o600); err != nil {
		t.Skip(err)
	}
	store := directory{path: dir, calls: &calls{}}
	gone := errors.New("nobody waits any more")
	ctx, cancel := context.WithCancelCause(t.Context())
	asked := make(chan error, 1)
	go func() { _, err := store.Open(ctx, "pipe"); asked <- err }()
	cancel(gone)
	if err := <-asked; !errors.Is(err, gone) {
		t.Fatalf("the call that hangs: %v", err)
	}
	if err := store.Put(t.Context(), "a", strings.NewReader("a")); !errors.Is(err, ErrNoAnswer) {
		t.Errorf("another call meanwhile: %v", err)
	}
	w, err := os.OpenFile(pipe, os.O_WRONLY, 0) // the call returns
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	for begun := time.Now(); ; {
		err := store.Put(t.Context(), "a", strings.NewReader("a"))
		if err == nil {
			break
		}
		if !errors.Is(err, ErrNoAnswer) || time.Since(begun) > time.Minute {
			t.Fatalf("once the place answers: %v", err)
		}
	}
}

// TestPause: a place that never answers does not take a thread a second.
func TestPause(t *testing.T) {
	t.Parallel()
	c := &calls{abandoned: 1, lastAbandoned: time.Now().Add(-11 * time.Second)}
	if err := c.begin(); err != nil {
		t.Errorf("after 11 s: %v", err)
	}
	if c.abandoned = 2; c.begin() == nil {
		t.Error("with two calls the pause is no longer")
	}
	if c.abandoned, c.lastAbandoned = 1000, time.Now().Add(-59*time.Minute); c.begin() == nil {
		t.Error("a thousand calls, and another one within an hour")
	}
	if c.lastAbandoned = time.Now().Add(-61 * time.Minute); c.begin() != nil {
		t.Error("never again")
	}
}

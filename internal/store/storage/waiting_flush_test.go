package storage_test

import (
	"bytes"
	"errors"
	"log/slog"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/base/diskspace"
	"holdfast.dev/holdfast/internal/store/storage"
)

// onWaiting is a log destination that is called when a flush starts to wait for space.
type onWaiting func()

func (f onWaiting) Write(line []byte) (int, error) {
	if bytes.Contains(line, []byte("waiting for disk space")) {
		f()
	}
	return len(line), nil
}

func TestRefusedFlushesLeaveRoomForWrites(t *testing.T) {
	t.Parallel()
	v, waiting := &smallVolume{FS: vfs.NewMem()}, make(chan struct{})
	log := slog.New(slog.NewTextHandler(onWaiting(sync.OnceFunc(func() { close(waiting) })), nil))
	e, err := storage.Open(storage.Options{FS: v, Dir: "engine", MemTableBytes: 256 << 10, Logger: log})
	check(t, err)
	defer func() { check(t, e.Close()) }()
	v.leave(4096)
	check(t, writeRows(e, 1, 1, 10))
	var flushes sync.WaitGroup
	for range 3 {
		flushes.Go(func() {
			if err := e.Flush(); !errors.Is(err, diskspace.ErrFull) {
				t.Errorf("Flush: %v", err)
			}
		})
		<-waiting
	}
	flushes.Wait()
	check(t, writeRows(e, 1, 1, 10))
}

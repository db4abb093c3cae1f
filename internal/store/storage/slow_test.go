package storage_test

import (
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"holdfast.dev/holdfast/internal/store/storage"
)

// lines is a log that tells of each line.
type lines chan string

func (l lines) Write(b []byte) (int, error) {
	select {
	case l <- string(b):
	default:
	}
	return len(b), nil
}

// TestSlowDisk has a write stand still until the log says so.
func TestSlowDisk(t *testing.T) {
	t.Parallel()
	said, release := make(lines, 100), make(chan struct{})
	var once sync.Once
	fs := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileWrite && strings.HasSuffix(op.Path, ".sst") {
			once.Do(func() { <-release })
		}
		return nil
	}))
	e, err := storage.Open(storage.Options{FS: fs, Dir: "engine", Logger: slog.New(slog.NewTextHandler(said, nil))})
	if err != nil {
		t.Fatal(err)
	}
	b := e.NewBatch()
	b.Set([]byte("k"), []byte("v"))
	if err := e.Apply(b); err != nil {
		t.Fatal(err)
	}
	flushed := make(chan error, 1)
	go func() { flushed <- e.Flush() }()
	for late := time.After(20 * time.Second); ; {
		select {
		case line := <-said:
			if !strings.Contains(line, "disk is slow") {
				continue
			}
			if !strings.Contains(line, "operation=write") || !strings.Contains(line, ".sst") {
				t.Errorf("the line does not say what is slow: %s", line)
			}
		case <-late:
			t.Error("nobody was told")
		}
		break
	}
	if n := e.Metrics().SlowOperations; n == 0 {
		t.Error("it was not counted")
	}
	close(release)
	if err := <-flushed; err != nil {
		t.Error(err)
	}
	if err := b.Close(); err != nil {
		t.Error(err)
	}
	if err := e.Close(); err != nil {
		t.Error(err)
	}
}

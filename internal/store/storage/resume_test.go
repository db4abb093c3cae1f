package storage_test

import (
	"bytes"
	"cmp"
	"errors"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/base/diskspace"
	"holdfast.dev/holdfast/internal/store/storage"
)

// fillingVolume becomes full in the middle of the first write to a file with the given suffix.
type fillingVolume struct {
	smallVolume
	suffix string
	filled atomic.Bool
}

func (v *fillingVolume) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := v.FS.Create(name, category)
	if err != nil || !strings.HasSuffix(name, v.suffix) {
		return f, err
	}
	return fillingFile{f, v}, nil
}

type fillingFile struct {
	vfs.File
	v *fillingVolume
}

func (f fillingFile) Write(b []byte) (int, error) {
	if f.v.filled.Swap(true) {
		return f.File.Write(b)
	}
	n, err := f.File.Write(b[:len(b)/2])
	f.v.leave(0)
	return n, cmp.Or[error](err, syscall.ENOSPC)
}

func TestFlushResumesAfterItsSpaceWasTaken(t *testing.T) {
	t.Parallel()
	for _, suffix := range []string{".sst", ".blob"} {
		t.Run(suffix, func(t *testing.T) {
			t.Parallel()
			v, flushed := &fillingVolume{FS: vfs.NewMem(), suffix: suffix}, make(chan struct{}, 8)
			v.leave(1 << 30)
			o := storage.Options{FS: v, Dir: "engine", Encrypt: func(fs vfs.FS) vfs.FS { return fs }, OnFlushed: func() { flushed <- struct{}{} }}
			e, err := storage.Open(o)
			check(t, err)
			check(t, errors.Join(e.SeparateValues(), writeRows(e, 1, 1, 64<<10)))
			if err := e.Flush(); !errors.Is(err, diskspace.ErrFull) {
				t.Fatalf("Flush: %v", err)
			}
			want, ok, err := e.Get(rowKey(0), nil)
			if !ok {
				t.Fatalf("the row is not readable while the flush waits: %v", err)
			}
			v.leave(1 << 30)
			<-flushed
			check(t, errors.Join(e.Flush(), e.Close()))
			e, err = storage.Open(o)
			check(t, err)
			if got, _, err := e.Get(rowKey(0), nil); !bytes.Equal(got, want) {
				t.Errorf("the row differs after a restart: %v", err)
			}
			check(t, e.Close())
		})
	}
}

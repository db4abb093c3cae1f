package blobstore

import (
	"context"
	"io"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
)

// ErrNoAnswer means that the destination is not responding.
var ErrNoAnswer = fault.New(fault.Unavailable, "the backup destination is not responding")

// calls tracks the system calls made to one file system. A call to an unreachable file server may
// block forever and cannot be interrupted, even by a signal. Each call therefore runs in its own
// goroutine, and the caller abandons it when the context is done.
type calls struct {
	mu            sync.Mutex
	abandoned     int       // number of abandoned calls that have not returned
	lastAbandoned time.Time // when a call was last abandoned
}

// Each blocked call occupies a thread. New calls are therefore rejected for a period that grows
// with the number of blocked calls.
const (
	firstPause   = 5 * time.Second
	longestPause = time.Hour
)

func (c *calls) begin() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.abandoned == 0 {
		return nil
	}
	pause := wait.Backoff{First: firstPause, Limit: longestPause}.Delay(c.abandoned)
	if time.Since(c.lastAbandoned) > pause {
		return nil
	}
	return ErrNoAnswer.WithHint("%d file system calls have not returned; check that the file server is reachable", c.abandoned)
}

// abandon counts a call as abandoned until it returns, and then calls after.
func (c *calls) abandon(returned <-chan struct{}, after func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.abandoned, c.lastAbandoned = c.abandoned+1, time.Now()
	go func() {
		<-returned
		after()
		c.mu.Lock()
		defer c.mu.Unlock()
		c.abandoned--
	}()
}

// call is like run, but fails immediately while backing off because of abandoned calls.
func call[T any](ctx context.Context, c *calls, f func() (T, error), drop func(T)) (T, error) {
	if err := c.begin(); err != nil {
		var none T
		return none, err
	}
	return run(ctx, c, f, drop)
}

// run calls f and waits until f returns or ctx is done. If ctx is done first, the eventual result
// of f is passed to drop.
func run[T any](ctx context.Context, c *calls, f func() (T, error), drop func(T)) (T, error) {
	var out T
	var err error
	returned := make(chan struct{})
	go func() {
		defer close(returned)
		out, err = f()
	}()
	select {
	case <-returned:
		return out, err
	case <-ctx.Done():
		c.abandon(returned, func() {
			if err == nil {
				drop(out)
			}
		})
		var none T
		return none, context.Cause(ctx)
	}
}

// nothing is the result of calls that return only an error.
type nothing struct{}

func dropNothing(nothing) {}

// revocableReader wraps a reader so that its owner can revoke access once the call that reads from
// it has been abandoned.
type revocableReader struct{ from atomic.Pointer[io.Reader] }

func newRevocableReader(r io.Reader) *revocableReader {
	l := &revocableReader{}
	l.from.Store(&r)
	return l
}

func (l *revocableReader) revoke() { l.from.Store(nil) }

// Read implements io.Reader.
func (l *revocableReader) Read(p []byte) (int, error) {
	r := l.from.Load()
	if r == nil {
		return 0, context.Canceled
	}
	return (*r).Read(p)
}

// Buffer sizes for reading a file. The first read is small, because most files are small or only
// their header is needed.
const firstChunk, largestChunk = 16 << 10, 256 << 10

// fileReader is an open file whose reads can be abandoned when the context is done.
type fileReader struct {
	ctx     context.Context // context of the Open call
	calls   *calls
	file    *os.File
	buf     []byte // an abandoned call may still write to buf, so no reads follow one
	pending []byte // unconsumed data from the last read
	err     error

	filled bool // the last call filled buf
}

// Read implements io.Reader.
func (o *fileReader) Read(p []byte) (int, error) {
	if len(o.pending) == 0 && o.err == nil {
		if o.buf == nil {
			o.buf = make([]byte, firstChunk)
		} else if o.filled && len(o.buf) < largestChunk {
			o.buf = make([]byte, largestChunk)
		}
		o.pending, o.err = run(o.ctx, o.calls, func() ([]byte, error) {
			n, err := o.file.Read(o.buf)
			return o.buf[:n], err
		}, func([]byte) {})
		o.filled = len(o.pending) == len(o.buf)
	}
	if len(o.pending) == 0 {
		return 0, o.err
	}
	n := copy(p, o.pending)
	o.pending = o.pending[n:]
	return n, nil
}

// unread returns how many bytes are left, or a negative number if that is unknown.
func (o *fileReader) unread() int64 {
	n, err := run(o.ctx, o.calls, func() (int64, error) {
		info, err := o.file.Stat()
		if err != nil {
			return 0, err
		}
		at, err := o.file.Seek(0, io.SeekCurrent)
		return info.Size() - at, err
	}, func(int64) {})
	if err != nil {
		return -1
	}
	return n + int64(len(o.pending))
}

// Close implements io.Closer.
func (o *fileReader) Close() error {
	_, err := run(o.ctx, o.calls, func() (nothing, error) { return nothing{}, o.file.Close() }, dropNothing)
	return err
}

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

// ErrNoAnswer says that a place does not answer.
var ErrNoAnswer = fault.New(fault.Unavailable, "the place does not answer")

// calls makes the calls to one file system. A call to a server that is gone may never return, and nothing ends it, not even a signal. So each
// has a goroutine of its own, and the caller goes on when its context ends.
type calls struct {
	mu   sync.Mutex
	left int       // calls whose callers have gone on, and that have not returned
	last time.Time // when the last one was left
}

// A call that does not return keeps a thread. So the more there are, the longer a new one has to wait, until one returns.
const (
	firstPause   = 5 * time.Second
	longestPause = time.Hour
)

func (c *calls) begin() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.left == 0 {
		return nil
	}
	pause := wait.Backoff{First: firstPause, Limit: longestPause}.Delay(c.left)
	if time.Since(c.last) > pause {
		return nil
	}
	return ErrNoAnswer.WithHint("%d calls to its file system have not returned: is its server gone?", c.left)
}

// leave counts a call that nobody waits for any more, until it has returned; then it calls after.
func (c *calls) leave(returned <-chan struct{}, after func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.left, c.last = c.left+1, time.Now()
	go func() {
		<-returned
		after()
		c.mu.Lock()
		defer c.mu.Unlock()
		c.left--
	}()
}

// call runs f, unless too many calls have not returned.
func call[T any](ctx context.Context, c *calls, f func() (T, error), drop func(T)) (T, error) {
	if err := c.begin(); err != nil {
		var none T
		return none, err
	}
	return run(ctx, c, f, drop)
}

// run runs f, and returns when f does or when ctx ends. In the second case drop gets what f returns later.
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
		c.leave(returned, func() {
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

// loan is the content of a file, which its owner takes back when nobody waits for the file any more.
type loan struct{ from atomic.Pointer[io.Reader] }

func lend(r io.Reader) *loan {
	l := &loan{}
	l.from.Store(&r)
	return l
}

func (l *loan) end() { l.from.Store(nil) }

// Read implements io.Reader.
func (l *loan) Read(p []byte) (int, error) {
	r := l.from.Load()
	if r == nil {
		return 0, context.Canceled
	}
	return (*r).Read(p)
}

// How much of a file is read at once. Most files are small, or only their header is read.
const firstChunk, largestChunk = 16 << 10, 256 << 10

// opened is a file that is read with calls.
type opened struct {
	ctx   context.Context //nolint:containedctx // of the Open that returned it
	calls *calls
	file  *os.File
	buf   []byte // a call that was left may still write to it: nothing is read after that
	have  []byte // the rest of what the last call has read
	err   error

	filled bool // the last call filled buf
}

// Read implements io.Reader.
func (o *opened) Read(p []byte) (int, error) {
	if len(o.have) == 0 && o.err == nil {
		if o.buf == nil {
			o.buf = make([]byte, firstChunk)
		} else if o.filled && len(o.buf) < largestChunk {
			o.buf = make([]byte, largestChunk)
		}
		o.have, o.err = run(o.ctx, o.calls, func() ([]byte, error) {
			n, err := o.file.Read(o.buf)
			return o.buf[:n], err
		}, func([]byte) {})
		o.filled = len(o.have) == len(o.buf)
	}
	if len(o.have) == 0 {
		return 0, o.err
	}
	n := copy(p, o.have)
	o.have = o.have[n:]
	return n, nil
}

// unread returns how many bytes are left, or a negative number if that is unknown.
func (o *opened) unread() int64 {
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
	return n + int64(len(o.have))
}

// Close implements io.Closer.
func (o *opened) Close() error {
	_, err := run(o.ctx, o.calls, func() (nothing, error) { return nothing{}, o.file.Close() }, dropNothing)
	return err
}

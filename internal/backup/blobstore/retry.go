package blobstore

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
)

// These errors tell callers that the failure is not caused by the file.
var (
	errConnectionCut = fault.New(fault.Unavailable, "the connection to the backup destination was closed during a file transfer")
	errStalled       = fault.New(fault.Unavailable, "the backup destination has stopped sending data").WithHint("try again")
	errOverloaded    = fault.New(fault.Unavailable, "the backup destination is overloaded or unavailable")
	errReplaced      = fault.New(fault.Unavailable, "the file was replaced while it was being read")
	errConcurrent    = fault.New(fault.Unavailable, "another request for the same file was in progress")
)

// manyAttempts is the number of attempts for work that is expensive to start again. In each
// attempt, the S3 client sends a request up to ten times within about four seconds.
const manyAttempts = 4

// Persistent makes s wait longer for an overloaded destination, and returns s. It suits long jobs
// that are not repeated automatically, and must be called before s is used.
func Persistent(s Store) Store {
	if b, ok := s.(*bucket); ok {
		b.attempts = manyAttempts
	}
	return s
}

// retry calls do until it succeeds, fails in a way that waiting does not cure, or has had the given
// number of attempts.
func (b *bucket) retry(ctx context.Context, attempts int, do func() error) error {
	for n := 0; ; n++ {
		err := do()
		transient := errors.Is(err, errConnectionCut) || errors.Is(err, errStalled) || errors.Is(err, errOverloaded) || errors.Is(err, errConcurrent) ||
			errors.As(err, new(*net.OpError)) && b.guard.answered.Load() // otherwise the address is probably wrong
		if !transient || n+1 >= attempts {
			return err
		}
		if !wait.For(ctx, b.backoff.Jittered(n, rand.IntN)) {
			return context.Cause(ctx)
		}
	}
}

// stallLimit is how long a read of a response may wait for its next byte.
const stallLimit = 30 * time.Second

// stallGuard is a transport that cancels a request when the body of its response stalls. Only the
// time within Read counts, so a slow consumer causes no timeout.
type stallGuard struct {
	http.RoundTripper
	limit    time.Duration
	answered atomic.Bool // a response has arrived
}

// RoundTrip implements http.RoundTripper.
func (g *stallGuard) RoundTrip(r *http.Request) (*http.Response, error) {
	ctx, cancel := context.WithCancelCause(r.Context())
	response, err := g.RoundTripper.RoundTrip(r.WithContext(ctx))
	if err != nil {
		cancel(nil)
		return nil, err
	}
	g.answered.Store(true)
	response.Body = &guardedBody{ReadCloser: response.Body, limit: g.limit, cancel: cancel}
	return response, nil
}

type guardedBody struct {
	io.ReadCloser
	limit  time.Duration
	cancel context.CancelCauseFunc
}

// Read implements io.Reader.
func (b *guardedBody) Read(p []byte) (int, error) {
	timer := time.AfterFunc(b.limit, func() { b.cancel(errStalled) })
	n, err := b.ReadCloser.Read(p)
	if !timer.Stop() && err != nil && err != io.EOF {
		err = errStalled
	}
	return n, err
}

// Close implements io.Closer.
func (b *guardedBody) Close() error {
	defer b.cancel(nil)
	return b.ReadCloser.Close()
}

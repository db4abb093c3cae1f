package overview

import (
	"context"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/base/wait"
)

// callTimeout limits a shared call. Listing a large backup destination can take minutes.
const callTimeout = 5 * time.Minute

// shared lets all tabs and parts use the result of one call. A call continues after the request
// that started it has ended, so that a later request can collect the result of a slow call.
type shared[T any] struct {
	mu     sync.Mutex
	latest *call[T]
}

// call is a call in progress or its result. The fields are valid when done is closed.
type call[T any] struct {
	done         chan struct{}
	value        T
	err          error
	began, ended time.Time
}

// get returns the call in progress when it ends, or the latest call if reuse accepts it, or else a
// new call of fetch. It returns an error only if ctx ends first.
func (s *shared[T]) get(ctx context.Context, reuse func(*call[T]) bool, fetch func(context.Context) (T, error)) (*call[T], error) {
	s.mu.Lock()
	c := s.latest
	if c == nil || c.finished() && !reuse(c) {
		c = &call[T]{done: make(chan struct{})}
		s.latest = c
		go c.run(context.WithoutCancel(ctx), fetch)
	}
	s.mu.Unlock()
	select {
	case <-c.done:
		return c, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// recent returns a result that is at most maxAge old. It does not reuse errors.
func (s *shared[T]) recent(ctx context.Context, maxAge time.Duration, fetch func(context.Context) (T, error)) (value T, err error) {
	c, err := s.get(ctx, func(c *call[T]) bool { return c.err == nil && time.Since(c.ended) < maxAge }, fetch)
	if err != nil {
		return value, err
	}
	return c.value, c.err
}

func (c *call[T]) run(ctx context.Context, fetch func(context.Context) (T, error)) {
	defer close(c.done)
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	c.began = time.Now()
	c.value, c.err = fetch(ctx)
	c.ended = time.Now()
}

func (c *call[T]) finished() bool { return wait.Closed(c.done) }

// failureRest is the longest time for which a failure is reused.
const failureRest = 5 * time.Second

// resting reports whether it is too early to repeat an expensive call. The member should spend only a
// twentieth of its time on such calls. However, a call may have been slow because of an outage, so
// its result is reused for no longer than longest.
func (c *call[T]) resting(longest time.Duration) bool {
	if c.err != nil {
		longest = failureRest
	}
	return time.Since(c.ended) < min(20*c.ended.Sub(c.began), longest)
}

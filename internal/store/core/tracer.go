package core

import (
	"context"
	"time"

	"holdfast.dev/holdfast/internal/store/replica"
)

// Tracer is told what happens to requests that are traced. Its methods must not block.
type Tracer interface {
	// Traced reports whether the request with this context is traced.
	Traced(ctx context.Context) bool
	// Proposed says that a request has its answer: when it was queued, when the log took it (zero: never), and the index of its entry (0: not
	// known).
	Proposed(ctx context.Context, index uint64, queued, taken time.Time, log replica.Status)
	// Confirmed says that a linearizable read may begin, which has waited for that since began.
	Confirmed(ctx context.Context, began time.Time)
}

// traces reports whether a request is traced.
func (c *common) traces(ctx context.Context) bool { return c.tracer != nil && c.tracer.Traced(ctx) }

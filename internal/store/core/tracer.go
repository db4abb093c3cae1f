package core

import (
	"context"
	"time"

	"holdfast.dev/holdfast/internal/store/replica"
)

// Tracer receives the events of traced requests. Its methods must not block.
type Tracer interface {
	// Traced reports whether the request with this context is traced.
	Traced(ctx context.Context) bool
	// Proposed is called when a proposal completes. queued is the time at which the request was
	// queued. taken is the time at which the Raft log accepted the request, or zero if the request
	// was never accepted. index is the index of the request's entry, or 0 if unknown.
	Proposed(ctx context.Context, index uint64, queued, taken time.Time, log replica.Status)
	// Confirmed is called when a linearizable read that has been waiting since began may proceed.
	Confirmed(ctx context.Context, began time.Time)
}

// traces reports whether a request is traced.
func (c *common) traces(ctx context.Context) bool { return c.tracer != nil && c.tracer.Traced(ctx) }

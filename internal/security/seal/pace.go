package seal

import (
	"context"
	"time"

	"holdfast.dev/holdfast/internal/base/wait"
)

// defaultRate is the default rate of Scrub and Reencrypt, in bytes per second.
const defaultRate = 16 << 20

// Pace limits and reports the progress of background work.
type Pace struct {
	BytesPerSecond int         // if 0, 16 MiB
	Progress       func(n int) // if not nil, called with the number of bytes that are processed next
}

// pacer applies a Pace.
type pacer struct {
	Pace
	ctx     context.Context
	pending time.Duration // accumulated delay that is still too short to sleep for
}

// pace sleeps as needed to stay within the rate limit when n more bytes are read.
func (p *pacer) pace(n int) error {
	if p.Progress != nil {
		p.Progress(n)
	}
	rate := p.BytesPerSecond
	if rate <= 0 {
		rate = defaultRate
	}
	p.pending += time.Duration(float64(n) / float64(rate) * float64(time.Second))
	if p.pending < 10*time.Millisecond {
		return p.ctx.Err()
	}
	wait.For(p.ctx, p.pending)
	p.pending = 0
	return p.ctx.Err()
}

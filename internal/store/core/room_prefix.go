package core

import (
	"bytes"
	"cmp"
	"context"
	"math"
	"time"

	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// A compaction discards the history of all keys, so the quota of a prefix may only claim old history.
// Finding that history takes a scan of the prefix. The goroutine of Prefixes.Measure does that for all
// waiting writes, so a scan is not lost when a client gives up.

const (
	// prefixRetention is the age up to which history never gives way to the quota of a prefix.
	prefixRetention = time.Hour
	// historyParts is the number of revision ranges by which a scan adds up the history.
	historyParts = 1024
)

// roomRequest stands for the writes that wait for room below one prefix.
type roomRequest struct {
	size int64         // of the smallest write, which a write that can never fit must not hold up
	keep int64         // the lowest keptRevision of the writes
	done chan struct{} // closed once retry is set
	// retry is false if the prefix remains full.
	retry bool
}

// shortfall remembers a scan that found too little history, so that refused writes do not repeat it.
type shortfall struct {
	reclaimable int64
	until       time.Time
}

// awaitRoom asks for room for a write of the given size, and reports whether the write may now fit.
func (s *meters) awaitRoom(ctx context.Context, x *meter, size int64) bool {
	s.mu.Lock()
	if x.wanted == nil {
		x.wanted = &roomRequest{size: size, keep: math.MaxInt64, done: make(chan struct{})}
	}
	request := x.wanted
	request.size = min(request.size, size)
	request.keep = min(request.keep, keptRevision(ctx))
	s.mu.Unlock()

	wait.Signal(s.wake)
	select {
	case <-request.done:
		return request.retry
	case <-ctx.Done():
		return false
	}
}

// reserveOnDemand is like meters.reserve, but lets old history give way first.
func reserveOnDemand(b *base, ctx context.Context, r state.Request) (held reservation, full *meter) {
	patience, cancel := context.WithTimeout(ctx, b.timeout/2)
	defer cancel()

	for retry := b.quota.onDemand; ; {
		held, full = b.meters.reserve(b, r)
		if full == nil || full.space != mvcc.SpaceEtcd || !retry {
			return held, full
		}
		size, _ := full.growth(b, r)
		retry = b.meters.awaitRoom(patience, full, size) && patience.Err() == nil
	}
}

// serveRoom answers the writes that wait for room below the prefix of x.
func (p *Prefixes) serveRoom(ctx context.Context, x *meter) (err error) {
	p.meters.mu.Lock()
	request := x.wanted
	x.wanted = nil
	p.meters.mu.Unlock()
	if request == nil {
		return nil
	}

	defer close(request.done)
	request.retry, err = p.makeRoom(ctx, x, request.size, request.keep)
	return err
}

// makeRoom reports whether a write of the given size should try again. It leaves the revision keep
// readable.
func (p *Prefixes) makeRoom(ctx context.Context, x *meter, size, keep int64) (bool, error) {
	if err := p.measure(ctx, x); err != nil { // The meter is too high after any compaction.
		return false, err
	}
	limit, began := x.limit.Load(), p.clock()
	need := x.used.Load() + x.pending.Load() + size - limit
	if need <= 0 {
		return true, nil
	}
	if need > x.short.reclaimable && began.Before(x.short.until) {
		return false, nil
	}

	compaction, history, err := p.scanOldHistory(ctx, x, keep)
	if err != nil {
		return false, err
	}
	reclaimable := history.total()
	if reclaimable < need {
		now := p.clock()
		x.short = shortfall{reclaimable, now.Add(max(time.Second, 10*now.Sub(began)))}
		return false, nil
	}

	compaction.Revision = history.revisionThatFrees(amountToFree(need, reclaimable, limit))
	err = compactOnDemand(p.base, ctx, compaction)
	if err != nil && !isOvertaken(err) {
		return false, err
	}
	return true, p.measure(ctx, x)
}

// IsFull reports whether the quota of a prefix would refuse even an empty value for the key. It checks no
// permissions, and compacts nothing.
func (p *Prefixes) IsFull(ctx context.Context, space mvcc.SpaceID, key []byte) (bool, error) {
	for _, x := range p.meters.all() {
		need := x.used.Load() + mvcc.VersionBytes(key, 0) - x.limit.Load()
		if x.space != space || !bytes.HasPrefix(key, x.prefix) || need <= 0 {
			continue
		}
		if space != mvcc.SpaceEtcd || !p.quota.onDemand {
			return true, nil
		}

		// Old history would give way to the write.
		_, history, err := p.scanOldHistory(ctx, x, math.MaxInt64)
		if err != nil {
			return false, err
		}
		if history.total() < need {
			return true, nil
		}
	}
	return false, nil
}

// oldHistory returns the widest compaction that the quota of a prefix may ask for while the revision keep
// stays readable, and an empty sum for the history that it would free.
func oldHistory(m *state.Machine, space mvcc.SpaceID, now time.Time, keep int64) (compaction *state.Compact, history historySizes, err error) {
	compaction, err = widestCompaction(m, space, now)
	if err != nil || m.ReadOnly() != nil {
		return compaction, history, err
	}

	// The time marks are replicated, so they outlast restarts and leaders. Without a mark, old is 0.
	old, _, err := revisionAt(m, space, now.Add(-prefixRetention))
	history.after = max(m.Space(space).CompactRevision(), 0)
	history.until = min(old, compaction.Revision, keep)
	return compaction, history, err
}

// scanOldHistory is like oldHistory, but adds up the history below the prefix of x.
func (p *Prefixes) scanOldHistory(ctx context.Context, x *meter, keep int64) (compaction *state.Compact, history historySizes, err error) {
	err = p.readStale(p.system, func(m *state.Machine, _ policy.Principal) (err error) {
		compaction, history, err = oldHistory(m, x.space, p.clock(), keep)
		return err
	})

	cursor := mvcc.UsageScan{Span: state.PrefixSpan(string(x.prefix))}
	for more := history.until > history.after; more && err == nil; {
		// A step may be repeated, so it works on copies.
		next, sum := cursor, history
		err = p.readStale(p.system, func(m *state.Machine, _ policy.Principal) (err error) {
			next, sum = cursor, history
			next.OnHistory = sum.add
			more, err = next.Step(m.Space(x.space), m.Engine(), usageStep, func([]byte, int64, bool) {})
			return err
		})
		cursor, history = next, sum
		err = cmp.Or(err, ctx.Err())
	}
	return compaction, history, err
}

// historySizes adds up the history that compactions between two revisions would free.
type historySizes struct {
	after, until int64
	parts        [historyParts]int64
}

// width returns the number of revisions in a part.
func (h *historySizes) width() int64 { return (h.until-h.after)/historyParts + 1 }

func (h *historySizes) add(freedAt, size int64) {
	if h.after < freedAt && freedAt <= h.until {
		h.parts[(freedAt-h.after-1)/h.width()] += size
	}
}

func (h *historySizes) total() (size int64) {
	for _, part := range h.parts {
		size += part
	}
	return size
}

// revisionThatFrees returns the end of the first part at which a compaction frees the given size.
func (h *historySizes) revisionThatFrees(size int64) int64 {
	for i, part := range h.parts {
		size -= part
		if size <= 0 {
			return min(h.after+int64(i+1)*h.width(), h.until)
		}
	}
	return h.until
}

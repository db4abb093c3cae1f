package tracing

import (
	"context"
	"encoding/binary"
	"sync"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/trace"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/replica"
)

// interval records when a range of log entries passed through one processing stage.
type interval struct {
	first, last uint64
	from, to    time.Time
}

// historySize is the number of intervals that a member remembers for each stage, which covers about
// a second under full load.
const historySize = 4096

// ring holds the most recent intervals of one stage.
type ring struct {
	all  [historySize]interval
	next int
}

func (r *ring) add(s interval) {
	r.all[r.next%historySize] = s
	r.next++
}

// find returns the most recent interval that contains index. An index can be used more than once,
// and only its last use was committed.
func (r *ring) find(index uint64) (interval, bool) {
	for i := r.next - 1; i >= max(0, r.next-historySize); i-- {
		if s := r.all[i%historySize]; s.first <= index && index <= s.last {
			return s, true
		}
	}
	return interval{}, false
}

// history holds the timing of a member's recent log entries.
type history struct {
	placed, synced, committed, applied ring
	done                               uint64 // index of the last applied entry
}

// Synced implements replica.Observer.
func (t *Tracer) Synced(first, last uint64, began, done time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.log.synced.add(interval{first, last, began, done})
}

// Committed implements replica.Observer.
func (t *Tracer) Committed(first, last uint64, at time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.log.committed.add(interval{first, last, at, at})
}

// Placed implements replica.Observer.
func (t *Tracer) Placed(index uint64, at time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.log.placed.add(interval{index, index, at, at})
}

// Applied is called after the state machine has applied entries.
func (t *Tracer) Applied(first, last uint64, began, done time.Time) {
	t.mu.Lock()
	t.log.applied.add(interval{first, last, began, done})
	t.log.done = last
	var ready []mark
	still := t.waiting[:0]
	for _, m := range t.waiting {
		if m.index <= last {
			ready = append(ready, m)
		} else {
			still = append(still, m)
		}
	}
	t.waiting = still
	t.mu.Unlock()
	for _, m := range ready {
		t.emitEntrySpans(m)
	}
}

// mark identifies an entry for which spans are requested, and their parent span.
type mark struct {
	index  uint64
	parent trace.SpanContext
}

// maxWaiting limits the number of marks for entries that have not arrived yet, since a member may
// be far behind.
const maxWaiting = 1024

// emitWhenApplied emits the spans of an entry once this member has applied it.
func (t *Tracer) emitWhenApplied(m mark) {
	t.mu.Lock()
	ready := m.index <= t.log.done
	if !ready && len(t.waiting) < maxWaiting {
		t.waiting = append(t.waiting, m)
	}
	t.mu.Unlock()
	if ready {
		t.emitEntrySpans(m)
	}
}

// emitEntrySpans emits the spans of an entry that this member has applied.
func (t *Tracer) emitEntrySpans(m mark) {
	t.mu.Lock()
	synced, isSynced := t.log.synced.find(m.index)
	committed, isCommitted := t.log.committed.find(m.index)
	applied, isApplied := t.log.applied.find(m.index)
	t.mu.Unlock()
	ctx := trace.ContextWithRemoteSpanContext(context.Background(), m.parent)
	at := trace.WithAttributes(attribute.Int64("holdfast.index", int64(m.index)))
	if isSynced {
		t.span(ctx, "sync log", synced.from, synced.to, at)
	}
	if isSynced && isCommitted {
		t.span(ctx, "commit", synced.from, committed.to, at)
	}
	if isApplied {
		t.span(ctx, "apply", applied.from, applied.to, at)
	}
}

// Proposed implements core.Tracer.
func (t *Tracer) Proposed(ctx context.Context, index uint64, queued, taken time.Time, log replica.Status) {
	now := t.o.Now()
	if taken.IsZero() { // the proposal never reached the log
		t.span(ctx, "queue", queued, now)
		return
	}
	t.span(ctx, "queue", queued, taken)
	own := trace.SpanContextFromContext(ctx)
	leaders := own
	if !log.Self && log.Leader != 0 {
		t.mu.Lock()
		placed, ok := t.log.placed.find(index)
		committed, isCommitted := t.log.committed.find(index)
		t.mu.Unlock()
		end := now
		if ok && !placed.to.Before(taken) {
			end = placed.to
		} else if isCommitted { // the entry arrived before the response to the proposal
			end = committed.to
		}
		leaders = t.span(ctx, "forward to leader", taken, end, trace.WithSpanKind(trace.SpanKindClient))
	}
	if index == 0 {
		return // the entry's index is unknown, and it may not exist
	}
	t.emitWhenApplied(mark{index, own})
	for _, p := range log.Peers {
		if p.ActiveSince.IsZero() {
			continue
		}
		parent := own
		if p.ID == log.Leader {
			parent = leaders
		}
		t.post(spanRequest{p.ID, mark{index, parent}})
	}
}

// spanRequest asks another member to emit its spans for an entry.
type spanRequest struct {
	to uint64
	mark
}

// maxOutbox limits the size of the outbox. Further requests are dropped.
const maxOutbox = 1024

func (t *Tracer) post(l spanRequest) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.outbox) >= maxOutbox {
		return
	}
	t.outbox = append(t.outbox, l)
	wait.Signal(t.wake)
}

// Method is the peer call that members use to request spans from each other.
const Method = "trace/entries"

// callTime is the timeout for a call to Method, which returns an empty response immediately.
const callTime = time.Second

// Run sends the queued span requests through call until ctx is canceled.
func (t *Tracer) Run(ctx context.Context, call func(ctx context.Context, member uint64, method string, payload []byte) ([]byte, error)) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.wake:
		}
		t.mu.Lock()
		letters := t.outbox
		t.outbox = nil
		t.mu.Unlock()
		payloads := map[uint64][]byte{}
		for _, l := range letters {
			payloads[l.to] = appendMark(payloads[l.to], l.mark)
		}
		var calls sync.WaitGroup
		for member, payload := range payloads {
			calls.Go(func() {
				ctx, cancel := context.WithTimeout(ctx, callTime)
				defer cancel()
				if _, err := call(ctx, member, Method, payload); err != nil {
					t.o.Log.Debug("failed to send a span request to a member", "error", err)
				}
			})
		}
		calls.Wait()
	}
}

// appendMark encodes a mark in the format described in docs/formats/peer-calls.md.
func appendMark(b []byte, m mark) []byte {
	b = binary.AppendUvarint(b, m.index)
	id, span := m.parent.TraceID(), m.parent.SpanID()
	return append(append(b, id[:]...), span[:]...)
}

// Serve is the handler for Method.
func (t *Tracer) Serve(_ context.Context, from policy.Principal, payload []byte) ([]byte, error) {
	if from.Kind() != policy.Member {
		return nil, errNotMember
	}
	marks, err := decodeMarks(payload)
	for _, m := range marks {
		t.emitWhenApplied(m)
	}
	return nil, err
}

var (
	errNotMember = fault.New(fault.Denied, "permission denied")
	errMarks     = fault.New(fault.Invalid, "invalid span request")
)

// decodeMarks decodes the output of appendMark. Marks are sent only for sampled traces.
func decodeMarks(b []byte) ([]mark, error) {
	r := wire.Reader{B: b}
	var marks []mark
	for len(r.B) > 0 && len(marks) < maxOutbox {
		m := mark{index: r.Uvarint()}
		c := trace.SpanContextConfig{TraceFlags: trace.FlagsSampled, Remote: true}
		copy(c.TraceID[:], r.Take(uint64(len(c.TraceID))))
		copy(c.SpanID[:], r.Take(uint64(len(c.SpanID))))
		m.parent = trace.NewSpanContext(c)
		if !m.parent.IsValid() {
			r.Fail()
		}
		marks = append(marks, m)
	}
	if !r.Done() {
		return nil, errMarks
	}
	return marks, nil
}

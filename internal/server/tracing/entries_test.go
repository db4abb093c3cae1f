package tracing

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"slices"
	"testing"
	"time"

	sdk "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

func spanOf(n byte) trace.SpanContext {
	return trace.NewSpanContext(trace.SpanContextConfig{TraceID: trace.TraceID{15: n}, SpanID: trace.SpanID{7: n}, TraceFlags: trace.FlagsSampled, Remote: true})
}

// recorded returns a tracer whose spans are kept.
func recorded() (*Tracer, *tracetest.SpanRecorder) {
	r := tracetest.NewSpanRecorder()
	t := &Tracer{o: Options{Now: time.Now, Log: slog.New(slog.DiscardHandler)}, wake: make(chan struct{}, 1)}
	t.provider = sdk.NewTracerProvider(sdk.WithSpanProcessor(r), sdk.WithSampler(sdk.ParentBased(sdk.NeverSample())))
	t.spans = t.provider.Tracer("test")
	return t, r
}

func names(r *tracetest.SpanRecorder) (out []string) {
	for _, s := range r.Ended() {
		out = append(out, s.Name())
	}
	return out
}

// TestAskedEarly: a member that is asked for an entry before it has it answers once it has.
func TestAskedEarly(t *testing.T) {
	t.Parallel()
	tr, r := recorded()
	at := time.Unix(1000, 0)
	tr.emitWhenApplied(mark{7, spanOf(1)})
	tr.Synced(5, 8, at, at.Add(time.Millisecond))
	tr.Committed(5, 8, at.Add(2*time.Millisecond))
	tr.Applied(5, 6, at, at)
	if got := names(r); got != nil {
		t.Fatalf("spans of an entry that is not applied: %v", got)
	}
	tr.Applied(7, 8, at.Add(3*time.Millisecond), at.Add(4*time.Millisecond))
	tr.emitWhenApplied(mark{8, spanOf(2)})
	if got := names(r); !slices.Equal(got, []string{"sync log", "commit", "apply", "sync log", "commit", "apply"}) {
		t.Fatal(got)
	}
	s := r.Ended()[1]
	if s.Parent().SpanID() != spanOf(1).SpanID() || !s.StartTime().Equal(at) || !s.EndTime().Equal(at.Add(2*time.Millisecond)) {
		t.Errorf("%v from %v to %v", s.Parent(), s.StartTime(), s.EndTime())
	}
}

// TestForgotten: a member says nothing of entries that it has forgotten, and bounds what it keeps for others.
func TestForgotten(t *testing.T) {
	t.Parallel()
	tr, r := recorded()
	for i := range uint64(historySize + 1) {
		tr.Synced(i+1, i+1, time.Time{}, time.Time{})
		tr.Applied(i+1, i+1, time.Time{}, time.Time{})
	}
	tr.emitWhenApplied(mark{1, spanOf(1)})
	if got := names(r); got != nil {
		t.Errorf("%v", got)
	}
	tr.emitWhenApplied(mark{2, spanOf(1)})
	if got := names(r); !slices.Equal(got, []string{"sync log", "apply"}) {
		t.Errorf("%v", got)
	}
	for i := range uint64(2 * maxWaiting) {
		tr.emitWhenApplied(mark{historySize + 10 + i, spanOf(1)})
		tr.post(spanRequest{to: 1})
	}
	if len(tr.waiting) != maxWaiting || len(tr.outbox) != maxOutbox {
		t.Errorf("%d marks, %d letters", len(tr.waiting), len(tr.outbox))
	}
}

// TestUnproposed: a request that the log has not taken has waited in the queue, and nobody else is asked for it.
func TestUnproposed(t *testing.T) {
	t.Parallel()
	tr, r := recorded()
	ctx := trace.ContextWithSpanContext(t.Context(), spanOf(1))
	tr.Proposed(ctx, 0, time.Unix(1, 0), time.Time{}, replica.Status{Peers: []replica.PeerStatus{{ActiveSince: time.Unix(1, 0)}}})
	if got := names(r); !slices.Equal(got, []string{"queue"}) || len(tr.outbox) != 0 {
		t.Errorf("%v, %d letters", got, len(tr.outbox))
	}
}

// TestMarks: what one member writes another one reads, from members only.
func TestMarks(t *testing.T) {
	t.Parallel()
	data := appendMark(appendMark(nil, mark{300, spanOf(1)}), mark{1 << 40, spanOf(2)})
	want := append([]byte{0xac, 0x02}, append(append(make([]byte, 15), 1), append(make([]byte, 7), 1)...)...)
	if !bytes.HasPrefix(data, want) {
		t.Errorf("% x", data)
	}
	got, err := decodeMarks(data)
	if err != nil || len(got) != 2 || got[0].index != 300 || got[1].index != 1<<40 || !got[1].parent.Equal(spanOf(2)) {
		t.Errorf("%v %v", got, err)
	}
	tr, _ := recorded()
	if _, err := tr.Serve(context.Background(), policy.NewAnonymous(), data); !errors.Is(err, errNotMember) || len(tr.waiting) != 0 {
		t.Errorf("a stranger: %v", err)
	}
}

// FuzzMarks decodes any call of another member.
func FuzzMarks(f *testing.F) {
	f.Add(appendMark(appendMark(nil, mark{300, spanOf(1)}), mark{1 << 40, spanOf(2)}))
	f.Add(appendMark(nil, mark{1, trace.SpanContext{}}))
	f.Add([]byte{1, 2, 3})
	f.Fuzz(func(t *testing.T, data []byte) {
		fuzztest.Bounded(t, len(data), func() {
			marks, err := decodeMarks(data)
			if err != nil {
				fuzztest.Typed(t, err)
				return
			}
			var again []byte
			for _, m := range marks {
				again = appendMark(again, m)
			}
			if !bytes.Equal(again, data) {
				t.Errorf("% x is read as % x", data, again)
			}
		})
	})
}

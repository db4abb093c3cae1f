package tracing

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracegrpc"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/sdk/resource"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"
	"google.golang.org/grpc"
)

// Options configures a Tracer. All fields except InstanceID are required.
type Options struct {
	Address string // host:port of an OTLP/gRPC collector
	// Dial connects to the collector, using TLS if it is configured.
	Dial        func(ctx context.Context, address string) (net.Conn, error)
	ServiceName string
	InstanceID  string  // optional ID of this member
	Ratio       float64 // sampling ratio for requests that are not part of a trace
	Member      uint64
	Log         *slog.Logger
	Now         func() time.Time
}

// Tracer creates the spans of one member. Tracer is safe for concurrent use.
type Tracer struct {
	o        Options
	provider *sdk.TracerProvider
	spans    trace.Tracer

	mu      sync.Mutex
	log     history
	waiting []mark // marks for entries that this member has not applied yet
	outbox  []spanRequest
	wake    chan struct{} // signals a non-empty outbox; capacity 1
}

// sendTime is the timeout for exporting a batch, including retries. After that, the batch is
// dropped.
const sendTime = 3 * time.Second

// New returns a Tracer. The Tracer connects to the collector when it has spans to send, and retries
// while the collector is unreachable.
func New(ctx context.Context, o Options) (*Tracer, error) {
	exporter, err := otlptracegrpc.New(ctx, otlptracegrpc.WithEndpoint("passthrough:///"+o.Address), otlptracegrpc.WithInsecure(), // Dial handles TLS
		otlptracegrpc.WithTimeout(sendTime),
		otlptracegrpc.WithDialOption(grpc.WithContextDialer(o.Dial)))
	if err != nil {
		return nil, fmt.Errorf("creating the trace exporter: %w", err)
	}
	about := []attribute.KeyValue{attribute.String("service.name", o.ServiceName)}
	if o.InstanceID != "" {
		about = append(about, attribute.String("service.instance.id", o.InstanceID))
	}
	t := &Tracer{o: o, wake: make(chan struct{}, 1)}
	t.provider = sdk.NewTracerProvider(
		sdk.WithBatcher(&reporting{SpanExporter: exporter, log: o.Log}, sdk.WithBatchTimeout(time.Second)),
		sdk.WithResource(resource.NewSchemaless(about...)),
		sdk.WithSampler(sdk.ParentBased(sdk.TraceIDRatioBased(o.Ratio))),
	)
	t.spans = t.provider.Tracer("holdfast.dev/holdfast")
	return t, nil
}

// Close flushes the remaining spans, giving up when ctx is canceled.
func (t *Tracer) Close(ctx context.Context) {
	if err := t.provider.Shutdown(ctx); err != nil {
		t.o.Log.Debug("failed to flush the remaining traces", "error", err)
	}
}

// reporting logs when exports start to fail and when they recover. The library would otherwise
// write every failure to stderr.
type reporting struct {
	sdk.SpanExporter
	log    *slog.Logger
	failed bool // no lock needed: ExportSpans is never called concurrently
}

// ExportSpans implements sdk.SpanExporter.
func (r *reporting) ExportSpans(ctx context.Context, spans []sdk.ReadOnlySpan) error {
	err := r.SpanExporter.ExportSpans(ctx, spans)
	switch {
	case err != nil && !r.failed:
		r.log.Warn("failed to send traces to the collector; dropping them until it recovers", "error", err)
	case err == nil && r.failed:
		r.log.Info("the collector is accepting traces again")
	}
	r.failed = err != nil
	return nil
}

// carrier reads the trace context from a request's metadata.
type carrier func(key string) string

// Get implements propagation.TextMapCarrier.
func (c carrier) Get(key string) string { return c(key) }

// Set implements propagation.TextMapCarrier. Set does nothing.
func (carrier) Set(string, string) {}

// Keys implements propagation.TextMapCarrier.
func (carrier) Keys() []string { return nil }

// Begin starts the span of a call. The get function looks up values in the call's metadata, which
// may contain the client's trace context. The caller must call end with the outcome.
func (t *Tracer) Begin(ctx context.Context, name string, get func(key string) string) (_ context.Context, end func(error)) {
	if t.o.Ratio == 0 && get("traceparent") == "" {
		return ctx, func(error) {}
	}
	ctx, span := t.spans.Start(propagation.TraceContext{}.Extract(ctx, carrier(get)), name, trace.WithSpanKind(trace.SpanKindServer), t.memberAttribute())
	return ctx, func(err error) {
		if err != nil {
			span.SetStatus(codes.Error, "") // the error text may contain client data
		}
		span.End()
	}
}

// Traced implements core.Tracer.
func (t *Tracer) Traced(ctx context.Context) bool {
	return trace.SpanContextFromContext(ctx).IsSampled()
}

// Confirmed implements core.Tracer.
func (t *Tracer) Confirmed(ctx context.Context, began time.Time) {
	t.span(ctx, "confirm read", began, t.o.Now())
}

// span records a completed span and returns its context.
func (t *Tracer) span(ctx context.Context, name string, from, to time.Time, more ...trace.SpanStartOption) trace.SpanContext {
	_, span := t.spans.Start(ctx, name, append(more, trace.WithTimestamp(from), t.memberAttribute())...)
	span.End(trace.WithTimestamp(to))
	return span.SpanContext()
}

// memberAttribute returns the attribute that identifies this member, formatted as in `holdfast
// status`.
func (t *Tracer) memberAttribute() trace.SpanStartEventOption {
	return trace.WithAttributes(attribute.String("holdfast.member", fmt.Sprintf("%016x", t.o.Member)))
}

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

// Options configure a Tracer. All fields but InstanceID are required.
type Options struct {
	Address string // host:port of a collector that speaks OTLP over gRPC
	// Dial connects to the collector, with TLS if it has any.
	Dial        func(ctx context.Context, address string) (net.Conn, error)
	ServiceName string
	InstanceID  string  // of this member; empty: none
	Ratio       float64 // of requests without a trace of their own that begin one
	Member      uint64
	Log         *slog.Logger
	Now         func() time.Time
}

// Tracer makes the spans of one member. Its methods may be called from any goroutine.
type Tracer struct {
	o        Options
	provider *sdk.TracerProvider
	spans    trace.Tracer

	mu      sync.Mutex
	log     history
	waiting []mark // of entries that this member has not applied yet
	outbox  []letter
	full    chan struct{} // capacity 1: the outbox has something
}

// sendTime is how long the collector may take for a batch, which is tried again until then. After that it is dropped.
const sendTime = 3 * time.Second

// New returns a tracer. It connects to the collector when there are spans, and tries again while there is none.
func New(ctx context.Context, o Options) (*Tracer, error) {
	exporter, err := otlptracegrpc.New(ctx, otlptracegrpc.WithEndpoint("passthrough:///"+o.Address), otlptracegrpc.WithInsecure(), // Dial does TLS
		otlptracegrpc.WithTimeout(sendTime),
		otlptracegrpc.WithDialOption(grpc.WithContextDialer(o.Dial)))
	if err != nil {
		return nil, fmt.Errorf("the exporter of traces: %w", err)
	}
	about := []attribute.KeyValue{attribute.String("service.name", o.ServiceName)}
	if o.InstanceID != "" {
		about = append(about, attribute.String("service.instance.id", o.InstanceID))
	}
	t := &Tracer{o: o, full: make(chan struct{}, 1)}
	t.provider = sdk.NewTracerProvider(
		sdk.WithBatcher(&reporting{SpanExporter: exporter, log: o.Log}, sdk.WithBatchTimeout(time.Second)),
		sdk.WithResource(resource.NewSchemaless(about...)),
		sdk.WithSampler(sdk.ParentBased(sdk.TraceIDRatioBased(o.Ratio))),
	)
	t.spans = t.provider.Tracer("holdfast.dev/holdfast")
	return t, nil
}

// Close sends what is left, and gives up when ctx ends.
func (t *Tracer) Close(ctx context.Context) {
	if err := t.provider.Shutdown(ctx); err != nil {
		t.o.Log.Debug("the last traces were not sent", "error", err)
	}
}

// reporting logs that a collector does not take spans, and that it takes them again. The library would write to stderr each time.
type reporting struct {
	sdk.SpanExporter
	log    *slog.Logger
	failed bool // ExportSpans is never called twice at the same time
}

// ExportSpans implements sdk.SpanExporter.
func (r *reporting) ExportSpans(ctx context.Context, spans []sdk.ReadOnlySpan) error {
	err := r.SpanExporter.ExportSpans(ctx, spans)
	switch {
	case err != nil && !r.failed:
		r.log.Warn("traces cannot be sent to the collector: they are dropped until it takes them", "error", err)
	case err == nil && r.failed:
		r.log.Info("the collector takes traces again")
	}
	r.failed = err != nil
	return nil
}

// carrier reads the trace context out of a request's metadata.
type carrier func(key string) string

// Get implements propagation.TextMapCarrier.
func (c carrier) Get(key string) string { return c(key) }

// Set implements propagation.TextMapCarrier. Nothing is written.
func (carrier) Set(string, string) {}

// Keys implements propagation.TextMapCarrier.
func (carrier) Keys() []string { return nil }

// Begin begins the span of a call. get returns a value of the call's metadata, which may have the client's trace. The caller calls end with the
// outcome.
func (t *Tracer) Begin(ctx context.Context, name string, get func(key string) string) (_ context.Context, end func(error)) {
	if t.o.Ratio == 0 && get("traceparent") == "" {
		return ctx, func(error) {}
	}
	ctx, span := t.spans.Start(propagation.TraceContext{}.Extract(ctx, carrier(get)), name, trace.WithSpanKind(trace.SpanKindServer), t.here())
	return ctx, func(err error) {
		if err != nil {
			span.SetStatus(codes.Error, "") // its text may have the client's words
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

// span records something that is over, and returns its context.
func (t *Tracer) span(ctx context.Context, name string, from, to time.Time, more ...trace.SpanStartOption) trace.SpanContext {
	_, span := t.spans.Start(ctx, name, append(more, trace.WithTimestamp(from), t.here())...)
	span.End(trace.WithTimestamp(to))
	return span.SpanContext()
}

// here names this member, as `holdfast status` does.
func (t *Tracer) here() trace.SpanStartEventOption {
	return trace.WithAttributes(attribute.String("holdfast.member", fmt.Sprintf("%016x", t.o.Member)))
}

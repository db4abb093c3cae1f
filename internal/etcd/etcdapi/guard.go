package etcdapi

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"runtime/debug"
	"strings"
	"time"
	"unicode/utf8"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/faultinject"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/security/usage"
)

// This file handles what all calls have in common: metadata, the caller's identity, counters,
// panics and errors.

// firstValue returns the first value for key in the call's incoming metadata.
func firstValue(ctx context.Context, key string) (string, bool) {
	v := metadata.ValueFromIncomingContext(ctx, key)
	if len(v) == 0 {
		return "", false
	}
	return v[0], true
}

// identify returns the caller: the connection's principal, with the user from its token or
// certificate.
func (a *API) identify(ctx context.Context) (policy.Principal, error) {
	token, ok := firstValue(ctx, rpctypes.TokenFieldNameGRPC)
	if !ok {
		token, _ = firstValue(ctx, rpctypes.TokenFieldNameSwagger)
	}
	who, err := a.core.Logins.Identify(a.o.Principal(ctx), strings.TrimPrefix(token, "Bearer "))
	if err == nil {
		usage.From(ctx).IdentifyUser(who)
	}
	return who, err
}

// begin returns counted as the context of a call.
func (a *API) begin(ctx context.Context, counted *usage.Request) context.Context {
	var conn *usage.Conn
	if a.o.Reader != nil {
		conn = usage.ConnOf(a.o.Reader(ctx))
	}
	counted.Begin(ctx, conn)
	return counted
}

// remote returns the address of a call's client, or "" if it is unknown.
func (a *API) remote(ctx context.Context) string {
	if a.o.Reader != nil { // a call through the JSON gateway has no gRPC peer
		if c, ok := a.o.Reader(ctx).(interface{ RemoteAddr() net.Addr }); ok && c.RemoteAddr() != nil {
			return c.RemoteAddr().String()
		}
	}
	if p, ok := peer.FromContext(ctx); ok && p.Addr != nil {
		return p.Addr.String()
	}
	return ""
}

// admit checks a call's metadata before its request is handled.
func (a *API) admit(ctx context.Context, stream bool) error {
	ver, ok := firstValue(ctx, rpctypes.MetadataClientAPIVersionKey)
	if !ok {
		ver = "unknown"
	}
	if !utf8.ValidString(ver) {
		return rpctypes.ErrGRPCInvalidClientAPIVersion
	}
	if who := a.o.Principal(ctx); who.IsPasswordClient() {
		if method, _ := grpc.Method(ctx); strings.HasPrefix(method, "/grpc.health.") { // like /health
			return rpctypes.ErrGRPCPermissionDenied
		}
		if err := a.core.Logins.Admit(who); err != nil {
			return err
		}
	}
	a.metrics.clients.count(stream, ver)
	if requiresLeader(ctx) {
		if _, lost := a.core.NoLeaderSince(); lost {
			return rpctypes.ErrGRPCNoLeader
		}
	}
	return nil
}

func requiresLeader(ctx context.Context) bool {
	v, ok := firstValue(ctx, rpctypes.MetadataRequireLeaderKey)
	return ok && v == rpctypes.MetadataHasLeader
}

// leaderLost returns a channel that is closed when a stream that requires a leader must be
// terminated. It returns nil if the stream does not require a leader.
func (a *API) leaderLost(ctx context.Context) <-chan struct{} {
	if !requiresLeader(ctx) {
		return nil
	}
	return a.core.LeaderLost()
}

// waitOpen waits until the member is ready to serve.
func (a *API) waitOpen(ctx context.Context) error {
	if a.open.Load() {
		return nil
	}
	select {
	case <-a.o.Opened:
		a.open.Store(true)
		return nil
	case <-ctx.Done():
		return streamEnd(ctx)
	}
}

// isReady reports whether the member is ready to serve.
func (a *API) isReady() bool {
	return wait.Closed(a.o.Opened) || a.open.Load()
}

// Methods that a learner serves. Core ensures that a learner serves only serializable ranges.
const (
	rangeMethod    = "/etcdserverpb.KV/Range"
	statusMethod   = "/etcdserverpb.Maintenance/Status"
	snapshotMethod = "/etcdserverpb.Maintenance/Snapshot"
)

// checkLearnerMethod returns etcd's error if this member is a learner and the method is only for
// voting members.
func (a *API) checkLearnerMethod(method string) error {
	if !a.core.Learner() || method == rangeMethod || method == statusMethod || method == snapshotMethod {
		return nil
	}
	return fault.ErrLearner
}

// serve runs one unary call. counted must be a zero value.
func (a *API) serve(ctx context.Context, counted *usage.Request, m *method, req any, h grpc.UnaryHandler) (resp any, err error) {
	if err := a.waitOpen(ctx); err != nil {
		return nil, grpcError(err)
	}
	start := a.o.Now()
	m.started.Add(1)
	m.received.Add(1)
	var end func(error)
	if a.o.Tracer != nil {
		ctx, end = a.trace(ctx, m)
	}
	ctx = a.begin(ctx, counted)
	sent := 0
	defer func() {
		if p := recover(); p != nil {
			err = a.panicked(m.name, p)
		}
		if err != nil {
			resp, err = nil, a.clientError(m.name, err)
		} else {
			m.sent.Add(1)
		}
		if end != nil {
			end(err)
		}
		counted.Finish(sent, writtenBy(req), err != nil)
		if took := a.finish(m, start, err); a.o.WarnAfter >= 0 && took > a.o.WarnAfter {
			counted.LogSlow(a.log, start, took, sizeOf(req), sent,
				slog.String("remote", a.remote(ctx)), slog.String("response type", m.name), slog.String("code", status.Code(err).String()))
		}
	}()
	if err = a.checkLearnerMethod(m.name); err != nil {
		return nil, err
	}
	if err = a.admit(ctx, false); err != nil {
		return nil, err
	}
	if resp, err = h(ctx, req); err == nil {
		sent = sizeOf(resp)
	}
	return resp, err
}

// trace starts the span of a call. It is a separate function so that untraced calls do not allocate
// for tracing.
func (a *API) trace(ctx context.Context, m *method) (context.Context, func(error)) {
	return a.o.Tracer.Begin(ctx, m.name[1:], func(key string) string {
		v, _ := firstValue(ctx, key)
		return v
	})
}

// clientError returns the error for the client. It logs errors that the client must not see.
func (a *API) clientError(name string, err error) error {
	out := grpcError(err)
	if status.Code(out) == codes.Internal {
		a.log.Error("internal error", "method", name, "error", err)
	}
	return out
}

// panicked logs a panic and returns an error for it.
func (a *API) panicked(name string, p any) error {
	if faultinject.Failpoint(p) {
		panic(p)
	}
	a.metrics.panics.Add(1)
	a.log.Error("recovered from a panic in a request handler", "method", name, "panic", fmt.Sprint(p), "stack", string(debug.Stack()))
	return fault.New(fault.Internal, "panic")
}

// finish records a finished call in the metrics, and returns its duration.
func (a *API) finish(m *method, start time.Time, err error) time.Duration {
	code := status.Code(err)
	m.handled[min(int(code), len(m.handled)-1)].Add(1)
	took := a.o.Now().Sub(start)
	if m.latency != nil {
		m.latency.Observe(took.Seconds())
	}
	return took
}

// interceptUnary is the interceptor for unary calls with generated handlers.
func (a *API) interceptUnary(ctx context.Context, req any, info *grpc.UnaryServerInfo, h grpc.UnaryHandler) (any, error) {
	m := a.methods[info.FullMethod]
	if m == nil {
		return nil, status.Error(codes.Unimplemented, "unknown method")
	}
	return a.serve(ctx, new(usage.Request), m, req, h)
}

// interceptStream is the interceptor for all streaming calls.
func (a *API) interceptStream(srv any, ss grpc.ServerStream, info *grpc.StreamServerInfo, h grpc.StreamHandler) (err error) {
	m := a.methods[info.FullMethod]
	if m == nil {
		return status.Error(codes.Unimplemented, "unknown method")
	}
	if err := a.waitOpen(ss.Context()); err != nil {
		return grpcError(err)
	}
	start := a.o.Now()
	m.started.Add(1)
	counted := new(usage.Request)
	a.begin(ss.Context(), counted)
	defer func() {
		if p := recover(); p != nil {
			err = a.panicked(m.name, p)
		}
		if err != nil {
			err = a.clientError(m.name, err)
		}
		counted.Finish(0, 0, err != nil && counted.Err() == nil) // clients end their streams by canceling them
		a.finish(m, start, err)
	}()
	if err := a.checkLearnerMethod(m.name); err != nil {
		return err
	}
	if err := a.admit(ss.Context(), true); err != nil {
		return err
	}
	return h(srv, countedStream{ServerStream: ss, m: m, counted: counted})
}

// countedStream counts the messages of a stream.
type countedStream struct {
	grpc.ServerStream
	m       *method
	counted *usage.Request
}

func (s countedStream) Context() context.Context { return s.counted }

func (s countedStream) SendMsg(m any) error {
	s.counted.Add(usage.BytesRead, sizeOf(m)) // sending releases the buffers of m
	err := s.ServerStream.SendMsg(m)
	if err == nil {
		s.m.sent.Add(1)
	}
	return err
}

func (s countedStream) RecvMsg(m any) error {
	err := s.ServerStream.RecvMsg(m)
	if err == nil {
		s.m.received.Add(1)
	}
	return err
}

// receive runs loop, which reads from a stream or from the store, in a new goroutine. A blocked
// RecvMsg returns only after the handler has returned, so the handler cannot wait for this
// goroutine. API.Wait waits for the goroutine instead.
func (a *API) receive(name string, loop func() error) <-chan error {
	ended := make(chan error, 1)
	a.spawn(name, loop, func(err error) { ended <- err })
	return ended
}

// spawn is like receive, but passes the result of loop to then.
func (a *API) spawn(name string, loop func() error, then func(error)) {
	a.goroutines.Go(func() {
		var err error
		defer func() {
			if p := recover(); p != nil {
				err = a.panicked(name, p)
			}
			then(err)
		}()
		err = loop()
	})
}

// streamEnd returns the error for a stream whose context is done.
func streamEnd(ctx context.Context) error {
	if errors.Is(ctx.Err(), context.Canceled) {
		return context.Canceled
	}
	return ctx.Err()
}

package etcdapi

import (
	"context"
	"fmt"
	"io"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"holdfast.dev/holdfast/internal/base/limits"
)

// loopback is a gRPC connection to the API inside the process. The gateway uses this connection, so
// that a JSON request goes through the same handlers, interceptors, limits and codec as a gRPC
// request, with the principal of its own connection.
//
// The connection does not use the network. The handler gets the caller's context, with the outgoing
// metadata turned into incoming metadata.
type loopback struct {
	a       *API
	unary   map[string]unaryTarget
	streams map[string]streamTarget
}

type unaryTarget struct {
	desc *grpc.MethodDesc
	impl any
}

type streamTarget struct {
	desc *grpc.StreamDesc
	impl any
}

func newLoopback(a *API) *loopback {
	l := &loopback{a: a, unary: make(map[string]unaryTarget), streams: make(map[string]streamTarget)}
	for _, s := range a.services {
		for i := range s.desc.Methods {
			d := &s.desc.Methods[i]
			l.unary["/"+s.desc.ServiceName+"/"+d.MethodName] = unaryTarget{d, s.impl}
		}
		for i := range s.desc.Streams {
			d := &s.desc.Streams[i]
			l.streams["/"+s.desc.ServiceName+"/"+d.StreamName] = streamTarget{d, s.impl}
		}
	}
	return l
}

// incoming converts a client context to a server context. The outgoing metadata replaces any
// existing incoming metadata.
func incoming(ctx context.Context) context.Context {
	md, _ := metadata.FromOutgoingContext(ctx)
	return metadata.NewIncomingContext(ctx, md)
}

// Invoke makes a unary call.
func (l *loopback) Invoke(ctx context.Context, method string, args, reply any, _ ...grpc.CallOption) error {
	t, ok := l.unary[method]
	if !ok {
		return status.Error(codes.Unimplemented, "unknown method "+method)
	}
	ctx = grpc.NewContextWithServerTransportStream(incoming(ctx), &headerSink{method: method})
	resp, err := t.desc.Handler(t.impl, ctx, func(v any) error { return l.pass(args, v) }, l.a.interceptUnary)
	if err != nil {
		return status.Convert(err).Err()
	}
	return transcode(resp, reply)
}

// pass simulates sending a request over the network: it encodes the request, checks its size and
// decodes it.
func (l *loopback) pass(from, to any) error {
	m, ok := from.(proto.Message)
	if !ok {
		return status.Errorf(codes.Internal, "%T is not a message", from)
	}
	b, err := proto.Marshal(m)
	if err != nil {
		return status.Error(codes.Internal, err.Error())
	}
	if limit := limits.Message(l.a.o.MaxRequestBytes); len(b) > limit {
		return status.Error(codes.ResourceExhausted, fmt.Sprintf("received message larger than max (%d vs. %d)", len(b), limit))
	}
	if err := l.a.codec().Unmarshal(mem.BufferSlice{mem.SliceBuffer(b)}, to); err != nil {
		return status.Error(codes.Internal, err.Error())
	}
	return nil
}

// transcode converts a response to the message type that the caller expects.
func transcode(from, to any) error {
	m, ok := to.(proto.Message)
	if !ok {
		return status.Errorf(codes.Internal, "%T is not a message", to)
	}
	var b []byte
	switch f := from.(type) {
	case *largeResponse:
		var err error
		if b, err = f.forJSON(); err != nil {
			return status.FromContextError(err).Err()
		}
	case wireMessage:
		b = f.appendWire(nil)
	case proto.Message:
		var err error
		if b, err = proto.Marshal(f); err != nil {
			return status.Error(codes.Internal, err.Error())
		}
	default:
		return status.Errorf(codes.Internal, "%T is not a message", from)
	}
	if err := proto.Unmarshal(b, m); err != nil {
		return status.Error(codes.Internal, err.Error())
	}
	return nil
}

// headerSink accepts the headers that a handler sets and drops them.
type headerSink struct{ method string }

func (h *headerSink) Method() string               { return h.method }
func (h *headerSink) SetHeader(metadata.MD) error  { return nil }
func (h *headerSink) SendHeader(metadata.MD) error { return nil }
func (h *headerSink) SetTrailer(metadata.MD) error { return nil }

// NewStream opens a streaming call. The handler runs until it returns or ctx is done. API.Wait
// waits for the handler.
func (l *loopback) NewStream(ctx context.Context, _ *grpc.StreamDesc, method string, _ ...grpc.CallOption) (grpc.ClientStream, error) {
	t, ok := l.streams[method]
	if !ok {
		return nil, status.Error(codes.Unimplemented, "unknown method "+method)
	}
	ctx, cancel := context.WithCancel(ctx)
	p := &pipe{l: l, ctx: ctx, up: make(chan any), upEnd: make(chan struct{}), down: make(chan any), done: make(chan struct{})}
	info := &grpc.StreamServerInfo{FullMethod: method, IsClientStream: t.desc.ClientStreams, IsServerStream: t.desc.ServerStreams}
	l.a.goroutines.Go(func() {
		defer cancel()
		p.err = l.a.interceptStream(t.impl, serverEnd{p, incoming(ctx)}, info, t.desc.Handler)
		close(p.done)
	})
	return clientEnd{p}, nil
}

// pipe connects the two ends of a stream, without a buffer.
type pipe struct {
	l     *loopback
	ctx   context.Context
	up    chan any      // client to server
	upEnd chan struct{} // closed by CloseSend
	down  chan any      // server to client
	done  chan struct{} // closed after the handler has returned and err is set
	err   error

	written func() // if not nil, releases the memory of the last message; used only by the gateway
}

// clientEnd is the gateway's end of a pipe.
type clientEnd struct{ *pipe }

func (c clientEnd) Header() (metadata.MD, error) { return nil, nil }
func (c clientEnd) Trailer() metadata.MD         { return nil }
func (c clientEnd) Context() context.Context     { return c.ctx }

func (c clientEnd) CloseSend() error {
	close(c.upEnd)
	cancelAbandonedStream(c.ctx)
	return nil
}

func (c clientEnd) SendMsg(m any) error {
	select {
	case c.up <- proto.Clone(m.(proto.Message)):
		return nil
	case <-c.done:
		return io.EOF // RecvMsg returns the handler's result
	case <-c.ctx.Done():
		select {
		case <-c.done: // ctx is also canceled when the handler returns; prefer the handler's result
			return io.EOF
		default:
		}
		return status.FromContextError(c.ctx.Err()).Err()
	}
}

func (c clientEnd) RecvMsg(m any) error {
	if c.written != nil { // the gateway asks for a message when it has written the previous message
		c.written()
		c.written = nil
	}
	select {
	case from := <-c.down:
		if r, ok := from.(*reservedResponse); ok {
			stop := context.AfterFunc(c.ctx, r.large.share.End)
			c.written = func() {
				stop()
				r.large.drop()
			}
		}
		return transcode(from, m)
	case <-c.done:
		return c.ended(m)
	case <-c.ctx.Done():
		select {
		case <-c.done: // ctx is also canceled when the handler returns; prefer the handler's result
			return c.ended(m)
		default:
		}
		return status.FromContextError(c.ctx.Err()).Err()
	}
}

// ended returns the last message or the handler's error, after the handler has returned.
func (c clientEnd) ended(m any) error {
	select {
	case from := <-c.down: // a message was ready at the same time
		return transcode(from, m)
	default:
	}
	if c.err != nil {
		return status.Convert(c.err).Err()
	}
	return io.EOF
}

// serverEnd is the handler's end of a pipe.
type serverEnd struct {
	*pipe
	in context.Context
}

func (s serverEnd) SetHeader(metadata.MD) error  { return nil }
func (s serverEnd) SendHeader(metadata.MD) error { return nil }
func (s serverEnd) SetTrailer(metadata.MD)       {}
func (s serverEnd) Context() context.Context     { return s.in }

func (s serverEnd) SendMsg(m any) error {
	select {
	case s.down <- m:
		return nil
	case <-s.ctx.Done():
		return status.FromContextError(s.ctx.Err()).Err()
	}
}

func (s serverEnd) RecvMsg(m any) error {
	select {
	case from := <-s.up:
		return s.l.pass(from, m)
	default:
	}
	select {
	case from := <-s.up:
		return s.l.pass(from, m)
	case <-s.upEnd:
		return io.EOF
	case <-s.ctx.Done():
		return status.FromContextError(s.ctx.Err()).Err()
	}
}

// isGRPC reports whether an HTTP request is a gRPC call.
func isGRPC(contentType string) bool { return strings.HasPrefix(contentType, "application/grpc") }

package etcdapi

import (
	"fmt"
	"slices"
	"sync/atomic"

	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/protoadapt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"holdfast.dev/holdfast/internal/base/buffers"
)

// codec is the gRPC codec of the server. The messages of frequent calls have hand-written
// encodings; the protobuf library handles all others. The bytes on the wire are the same.
type codec struct {
	received, sent *atomic.Uint64 // total message bytes
	// panicked converts the result of recover to an error. The codec needs its own panic recovery
	// because gRPC calls it outside the handlers.
	panicked func(what string, p any) error
}

// Name returns the same content-subtype as the protobuf codec, so that clients see no difference.
func (codec) Name() string { return "proto" }

// spliceAt is the minimum size at which an encoded event is passed to the transport without being
// copied.
const spliceAt = 2 << 10

// Marshal encodes v. The buffers belong to the caller.
func (c codec) Marshal(v any) (out mem.BufferSlice, err error) {
	defer func() {
		if p := recover(); p != nil {
			out, err = nil, c.panicked("encoding", p)
		}
	}()
	switch m := v.(type) {
	case *watchResponse:
		out = marshalWatch(m)
	case *largeResponse:
		out = m.take()
	case *reservedResponse:
		if err := m.large.add(m.wireMessage); err != nil {
			return nil, m.large.abort(err)
		}
		out = m.large.take()
	case *pageResponse:
		out = marshalWire(m)
		m.kvs = nil
		m.page.Release()
	case wireMessage:
		out = marshalWire(m)
	default:
		out, err = marshalProto(v)
	}
	if err == nil {
		c.sent.Add(uint64(out.Len()))
	}
	return out, err
}

func marshalWire(m wireMessage) mem.BufferSlice {
	n := m.wireSize()
	return fill(n, m.appendWire)
}

// responsePool is the buffer pool for large responses. gRPC's default pool has no size classes
// between 32 KiB and 1 MiB and zeroes the whole buffer on each use. With the default pool, each
// page of a list response would zero a 1 MiB buffer and retain the buffer until the client had read
// the page.
var responsePool = mem.NewTieredBufferPool(4<<10, 8<<10, 16<<10, 32<<10, 64<<10, 96<<10, 128<<10, 192<<10, 256<<10, 384<<10, 512<<10, 768<<10, 1<<20)

// fill returns the n bytes produced by write, using a pooled buffer if n is large.
func fill(n int, write func([]byte) []byte) mem.BufferSlice {
	if mem.IsBelowBufferPoolingThreshold(n) {
		return mem.BufferSlice{mem.SliceBuffer(write(make([]byte, 0, n)))}
	}
	buf := responsePool.Get(n)
	*buf = write((*buf)[:0])
	return mem.BufferSlice{mem.NewBuffer(buf, responsePool)}
}

// marshalWatch joins the head of a response with its encoded events. It does not copy large events.
func marshalWatch(m *watchResponse) mem.BufferSlice {
	small, large := m.headSize(), 0
	for _, e := range m.events {
		if len(e) < spliceAt {
			small += len(e)
		} else {
			large++
		}
	}
	if large == 0 {
		return fill(small, m.appendWire)
	}
	out := make(mem.BufferSlice, 0, 2*large+1)
	run := m.appendHead(make([]byte, 0, small))
	for _, e := range m.events {
		if len(e) < spliceAt {
			run = append(run, e...)
			continue
		}
		if len(run) > 0 {
			out = append(out, mem.SliceBuffer(run))
			run = run[len(run):]
		}
		out = append(out, mem.SliceBuffer(e))
	}
	if len(run) > 0 {
		out = append(out, mem.SliceBuffer(run))
	}
	return out
}

func marshalProto(v any) (mem.BufferSlice, error) {
	m := protoMessage(v)
	if m == nil {
		return nil, fmt.Errorf("cannot marshal %T", v)
	}
	opts := proto.MarshalOptions{UseCachedSize: true}
	n := opts.Size(m)
	var err error
	out := fill(n, func(b []byte) []byte {
		var filled []byte
		if filled, err = opts.MarshalAppend(b, m); err != nil {
			return b
		}
		return filled
	})
	if err != nil {
		out.Free()
		return nil, err
	}
	return out, nil
}

// Unmarshal decodes data into v, which keeps no reference to data.
func (c codec) Unmarshal(data mem.BufferSlice, v any) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = c.panicked("decoding", p)
		}
	}()
	c.received.Add(uint64(data.Len()))
	if r, ok := v.(keepingRequest); ok {
		return r.keep(newMessage(data))
	}
	var b []byte
	if len(data) == 1 {
		b = data[0].ReadOnlyData()
	} else {
		buf := data.MaterializeToBuffer(mem.DefaultBufferPool())
		defer buf.Free()
		b = buf.ReadOnlyData()
	}
	if r, ok := v.(wireRequest); ok {
		return r.decode(b)
	}
	m := protoMessage(v)
	if m == nil {
		return fmt.Errorf("cannot unmarshal into %T", v)
	}
	return proto.Unmarshal(b, m)
}

func protoMessage(v any) proto.Message {
	switch m := v.(type) {
	case proto.Message:
		return m
	case protoadapt.MessageV1:
		return protoadapt.MessageV2Of(m)
	}
	return nil
}

// A wireRequest is a request with a hand-written decoder.
type wireRequest interface {
	// decode reads the request from b and keeps no reference to it.
	decode(b []byte) error
}

// A keepingRequest is a request with a hand-written decoder whose fields refer to the message. Such
// requests contain values, which are then copied only once on their way from the transport.
type keepingRequest interface {
	// keep reads the request from m, and keeps m.
	keep(m message) error
}

// requestPool is the buffer pool for the messages of keepingRequests.
var requestPool = new(buffers.Pool)

// message is a copy of a received message.
type message struct{ buffer []byte }

func newMessage(data mem.BufferSlice) message {
	b := requestPool.Get(data.Len())
	for _, part := range data {
		b = append(b, part.ReadOnlyData()...)
	}
	return message{b}
}

// bytes returns the message without the rest of its buffer, which may contain another request.
func (m message) bytes() []byte { return slices.Clip(m.buffer) }

// release recycles the message. It may be called only for a write that has been applied. Core may
// still encode a write that failed or timed out, and the response to a read can refer to its keys.
func (m message) release() { requestPool.Put(m.buffer) }

// The call types are the requests with hand-written decoders, in the form that handlers receive.
// Each value holds the decoded request, a copy of the request bytes and the wire size.
type (
	rangeCall struct {
		rangeRequest
		size int
	}
	putCall struct {
		putRequest
		message message
		size    int
	}
	deleteCall struct {
		deleteRequest
		size int
	}
	txnCall struct {
		txnRequest
		message message
		size    int
		writes  bool // set by the handler
	}
)

// sizeOf returns the encoded size of a request or a response, or 0 for nil.
func sizeOf(v any) int {
	switch m := v.(type) {
	case *rangeCall:
		return m.size
	case *putCall:
		return m.size
	case *deleteCall:
		return m.size
	case *txnCall:
		return m.size
	case wireMessage:
		return m.wireSize()
	}
	return proto.Size(protoMessage(v))
}

// writtenBy returns the size of a request that changes keys, and 0 for other requests.
func writtenBy(req any) int {
	switch c := req.(type) {
	case *putCall, *deleteCall:
		return sizeOf(c)
	case *txnCall:
		if c.writes {
			return c.size
		}
	}
	return 0
}

func (c *rangeCall) decode(b []byte) error {
	c.size = len(b)
	if !c.rangeRequest.readWire(b) {
		var p pb.RangeRequest
		if err := proto.Unmarshal(b, &p); err != nil {
			return err
		}
		c.rangeRequest.fromProto(&p)
		return nil
	}
	c.key, c.end = clonePair(c.key, c.end)
	return nil
}

func (c *putCall) keep(m message) error {
	b := m.bytes()
	c.message, c.size = m, len(b)
	if !c.putRequest.readWire(b) {
		var p pb.PutRequest
		if err := proto.Unmarshal(b, &p); err != nil {
			return err
		}
		c.putRequest.fromProto(&p)
	}
	return nil
}

func (c *deleteCall) decode(b []byte) error {
	c.size = len(b)
	if !c.deleteRequest.readWire(b) {
		var p pb.DeleteRangeRequest
		if err := proto.Unmarshal(b, &p); err != nil {
			return err
		}
		c.deleteRequest.fromProto(&p)
		return nil
	}
	c.key, c.end = clonePair(c.key, c.end)
	return nil
}

func (c *txnCall) keep(m message) error {
	b := m.bytes()
	c.message, c.size = m, len(b)
	if !c.txnRequest.readWire(b, 0) {
		var p pb.TxnRequest
		if err := proto.Unmarshal(b, &p); err != nil {
			return err
		}
		c.txnRequest.fromProto(&p)
	}
	return nil
}

// clonePair copies a and b into a single allocation. If b is empty, a is followed by a zero byte
// within its capacity, which spanOf uses to form the end of a single-key span.
func clonePair(a, b []byte) ([]byte, []byte) {
	if len(b) == 0 {
		own := make([]byte, len(a)+1)
		copy(own, a)
		return own[:len(a)], nil
	}
	own := make([]byte, 0, len(a)+len(b))
	own = append(append(own, a...), b...)
	return own[:len(a):len(a)], own[len(a):]
}

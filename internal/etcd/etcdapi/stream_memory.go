package etcdapi

import (
	"context"

	"google.golang.org/grpc"

	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/base/wait"
)

// streamMemory reserves memory for the next message of a stream, from the budget for large responses.
// It implements watch.Memory, and is used only by the goroutine that sends the messages.
type streamMemory struct {
	a       *API
	ctx     context.Context
	large   *largeResponse // the reservation for the next message, or nil
	request *memoryRequest // nil unless a reservation has had to wait
}

// memoryRequest waits for a reservation on its own goroutine.
type memoryRequest struct {
	large  *largeResponse
	bytes  int64 // the size of the message, which also determines its first piece
	cancel context.CancelFunc
	done   chan struct{}
	err    error
}

// Reserve implements watch.Memory. A reservation is complete before its message is encoded, because
// a client that has stopped reading can block the message from then on.
func (m *streamMemory) Reserve(bytes int64, ready func()) bool {
	m.dropUnused()
	if r := m.request; r != nil && wait.Closed(r.done) && r.err == nil && r.bytes >= bytes {
		r.cancel()
		m.large, m.request = r.large, nil
		return true
	}
	m.Release()
	l := m.a.newLarge(m.ctx)
	if l.share.TryGrow(l.expect(bytes)) {
		l.share.Complete()
		m.large = l
		return true
	}
	ctx, cancel := context.WithCancel(turns.With(m.ctx, nil))
	r := &memoryRequest{large: l, bytes: bytes, cancel: cancel, done: make(chan struct{})}
	m.request = r
	m.a.goroutines.Go(func() {
		if r.err = l.share.Grow(ctx, l.credit); r.err == nil {
			l.share.Complete()
			defer ready()
		}
		close(r.done)
	})
	return false
}

// await waits until Reserve can succeed, after it has failed.
func (m *streamMemory) await() error {
	<-m.request.done
	return m.request.err
}

// reservedResponse is a response together with the memory for it. The codec encodes the response into
// that memory, and the gateway holds the memory until it has written the response.
type reservedResponse struct {
	wireMessage
	large *largeResponse
}

// send sends a response, and passes on the reservation if there is one.
func (m *streamMemory) send(ss grpc.ServerStream, resp wireMessage) error {
	l := m.large
	if l == nil {
		return ss.SendMsg(resp)
	}
	m.large = nil
	err := ss.SendMsg(&reservedResponse{resp, l})
	if err != nil {
		l.share.End()
	}
	return err
}

// dropUnused releases the reservation of a message that was not sent, or was sent in fragments.
func (m *streamMemory) dropUnused() {
	if m.large != nil {
		m.large.drop()
		m.large = nil
	}
}

// Release implements watch.Memory.
func (m *streamMemory) Release() {
	m.dropUnused()
	if r := m.request; r != nil {
		r.cancel()
		<-r.done
		r.large.drop()
		m.request = nil
	}
}

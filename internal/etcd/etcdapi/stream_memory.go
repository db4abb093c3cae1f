package etcdapi

import (
	"context"

	"google.golang.org/grpc"
)

// streamMemory reserves memory for the next message of a stream, from the budget for large responses.
// It implements watch.Memory, and is used only by the goroutine that sends the messages.
type streamMemory struct {
	a     *API
	ctx   context.Context
	large *largeResponse // the reservation for the next message, or nil
}

// TryReserve implements watch.Memory.
func (m *streamMemory) TryReserve(bytes int64) bool {
	if m.large != nil && m.large.credit >= 2*bytes {
		return true
	}
	if l := m.begin(bytes); l.share.TryGrow(l.credit) {
		l.share.Complete()
		return true
	}
	m.Release()
	return false
}

// Reserve implements watch.Memory.
func (m *streamMemory) Reserve(ctx context.Context, bytes int64) error {
	l := m.begin(bytes)
	if err := l.share.Grow(ctx, l.credit); err != nil {
		return err
	}
	l.share.Complete()
	return nil
}

// begin starts a reservation. Its caller completes it before the message is encoded, because a client
// that has stopped reading can block the message from then on.
func (m *streamMemory) begin(bytes int64) *largeResponse {
	m.Release()
	m.large = m.a.newLarge(m.ctx)
	m.large.expect(bytes)
	return m.large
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

// Release implements watch.Memory.
func (m *streamMemory) Release() {
	if m.large != nil {
		m.large.drop()
		m.large = nil
	}
}

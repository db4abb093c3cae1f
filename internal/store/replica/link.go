package replica

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/limits"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/security/policy"
)

// Limits and timeouts of a link.
const (
	linkQueueBytes = 64 << 20 // bytes queued for writing; further messages are dropped
	linkWriteBytes = 256 << 10
	linkKeepBuffer = 1 << 20
	linkChunk      = 1 << 20  // large writes are split into chunks of this size, each with its own linkDeadline
	linkCallBytes  = 64 << 20 // memory for the calls that are being served per peer; further calls are refused
	callOverhead   = 8 << 10  // approximate memory of a call in addition to its payload
	maxMethod      = 128
	callTimeout    = 30 * time.Second // for calls without a deadline
	callSlack      = time.Second      // makes the caller time out before the callee, because the caller's error is more informative
	pingEvery      = 2 * time.Second
	linkDeadline   = 10 * time.Second // a peer that sends or reads nothing for this long is considered dead
)

// link is a connection between two members that have authenticated each other. It carries messages,
// proposals, calls and responses in both directions, using one reader and one writer goroutine.
type link struct {
	t         *transport
	conn      countedConn
	member    uint64
	principal policy.Principal
	since     time.Time
	peerRun   uint64 // the peer's run ID; 0 if it sends none
	notify    chan struct{}
	replace   chan struct{} // requests a new connection; see Reconnect
	ctx       context.Context
	cancel    context.CancelFunc
	served    sync.WaitGroup
	ticket    uint64      // ticket of the last proposal received; used only by the reader goroutine
	alive     func() bool // reports whether the peer process still responds

	mu       sync.Mutex
	out      []outgoing
	outBytes int
	closed   bool
	retired  bool // the link is about to be closed, and takes no more proposals
	calls    map[uint64]chan callReply
	forwards map[uint64]bool // tickets of forwarded proposals that await a response
	nextCall uint64
	busy     int // memory of the calls that are being served
}

// outgoing is an item in the write queue: a message, a proposal, or a complete frame.
type outgoing struct {
	message *pb.Message
	forward *Forward
	frame   []byte
}

type callReply struct {
	payload []byte
	err     error
}

func (t *transport) newLink(ctx context.Context, conn net.Conn, member uint64, who policy.Principal, process uint64) *link {
	l := &link{t: t, conn: t.counted(conn, member), member: member, principal: who, peerRun: process, since: t.r.o.Clock.Now(), notify: make(chan struct{}, 1), calls: map[uint64]chan callReply{}, forwards: map[uint64]bool{}}
	l.ctx, l.cancel = context.WithCancel(ctx)
	l.alive, l.replace = l.responds, make(chan struct{}, 1)
	return l
}

// connectedTo reports whether the connection's remote address matches one of urls. It does not
// resolve host names.
func (l *link) connectedTo(urls []string) bool {
	at := l.conn.RemoteAddr()
	return at != nil && slices.ContainsFunc(urls, func(text string) bool {
		_, host, _ := strings.Cut(text, "://")
		return host == at.String()
	})
}

// run serves the link until it fails and returns the cause.
func (l *link) run() error {
	stop := context.AfterFunc(l.ctx, func() { _ = l.conn.Close() }) // unblocks reads and writes
	defer stop()
	l.served.Go(func() {
		l.write()
		l.close()
	})
	err := l.read()
	l.close()
	l.served.Wait()
	return err
}

func (l *link) close() {
	l.cancel()
	_ = l.conn.Close() // the link is finished regardless of the error
	l.mu.Lock()
	if !l.closed {
		l.conn.counts.disconnects.Add(1)
	}
	l.closed = true
	calls, forwards := l.calls, l.forwards
	l.calls, l.forwards = nil, nil
	l.out, l.outBytes = nil, 0
	l.mu.Unlock()
	if len(forwards) > 0 {
		l.t.r.box.put(event{do: func() {
			for _, ticket := range slices.Sorted(maps.Keys(forwards)) {
				l.t.r.member.ForwardFailed(l.member, ticket)
			}
		}})
	}
	for _, c := range calls {
		c <- callReply{err: ErrUnreachable}
	}
}

// send queues o. It reports false if the link is closed or its queue is full.
func (l *link) send(o outgoing) bool {
	size := len(o.frame)
	switch {
	case o.message != nil:
		size = messageSize(o.message)
	case o.forward != nil:
		size = len(o.forward.Data)
	}
	l.mu.Lock()
	if l.closed || l.retired && o.forward != nil || l.outBytes > linkQueueBytes { // the last item queued may exceed the limit by any amount
		l.mu.Unlock()
		return false
	}
	if o.forward != nil {
		l.forwards[o.forward.Ticket] = true
	}
	l.out = append(l.out, o)
	l.outBytes += size
	l.mu.Unlock()
	wait.Signal(l.notify)
	return true
}

// mustSend queues a frame that the peer is waiting for. It closes the link if the frame cannot be
// queued.
func (l *link) mustSend(frame []byte) {
	if !l.send(outgoing{frame: frame}) {
		l.cancel()
	}
}

// pending reports whether any frames are queued or any calls are still being served.
func (l *link) pending() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.outBytes > 0 || l.busy > 0
}

func (l *link) write() {
	var out []outgoing
	var buf []byte
	for {
		select {
		case <-l.notify:
		case <-l.ctx.Done():
			return
		case <-l.t.r.o.Clock.After(pingEvery):
			l.mustSend(pingFrame())
			continue
		}
		l.mu.Lock()
		clear(out)
		out, l.out = l.out, out[:0]
		l.mu.Unlock()
		for rest := out; len(rest) > 0; {
			buf, rest = encodeOutgoing(buf[:0], rest)
			if err := l.writeChunks(buf); err != nil {
				return
			}
			if cap(buf) > linkKeepBuffer {
				buf = nil
			}
		}
		l.mu.Lock()
		l.outBytes = 0
		for _, o := range l.out { // queued during the write
			l.outBytes += outgoingSize(o)
		}
		l.mu.Unlock()
	}
}

// writeChunks writes b in chunks, each with its own deadline, so that a slow but live peer can
// receive data of any size.
func (l *link) writeChunks(b []byte) error {
	for len(b) > 0 {
		if err := l.conn.SetWriteDeadline(l.t.r.o.Clock.Now().Add(linkDeadline)); err != nil {
			return err
		}
		n, err := l.conn.Write(b[:min(len(b), linkChunk)])
		if err != nil {
			return err
		}
		b = b[n:]
	}
	return nil
}

func outgoingSize(o outgoing) int {
	switch {
	case o.message != nil:
		return messageSize(o.message)
	case o.forward != nil:
		return len(o.forward.Data)
	}
	return len(o.frame)
}

// encodeOutgoing appends frames to b until it is large enough for one write, and returns b and the
// remaining items. Consecutive messages share a frame.
func encodeOutgoing(b []byte, out []outgoing) ([]byte, []outgoing) {
	for len(out) > 0 && len(b) < linkWriteBytes {
		switch o := out[0]; {
		case o.frame != nil:
			b = append(b, o.frame...)
			out = out[1:]
		case o.forward != nil:
			var at int
			b, at = beginFrame(b, frameForward)
			b = binary.AppendUvarint(b, o.forward.Ticket)
			b = endFrame(append(b, o.forward.Data...), at)
			out = out[1:]
		default:
			n, size := 0, 0
			for n < len(out) && out[n].message != nil && (n == 0 || size < linkWriteBytes) {
				size += messageSize(out[n].message)
				n++
			}
			b = appendMessages(b, out[:n], size)
			out = out[n:]
		}
	}
	return b, out
}

func appendMessages(b []byte, out []outgoing, size int) []byte {
	if need := len(b) + size + 16*len(out) + 16; cap(b) < need {
		b = append(make([]byte, 0, need), b...)
	}
	b, at := beginFrame(b, frameMessages)
	b = binary.AppendUvarint(b, uint64(len(out)))
	for _, o := range out {
		// Use a fixed four-byte length so that the message can be encoded in place.
		mark := len(b)
		b = append(b, 0, 0, 0, 0)
		b = appendMessage(b, o.message)
		binary.BigEndian.PutUint32(b[mark:], uint32(len(b)-mark-4))
	}
	return endFrame(b, at)
}

// decodeMessages calls f with each message of a frame.
func decodeMessages(b []byte, f func(m *pb.Message, size int) error) error {
	r := reader{wire.Reader{B: b}}
	for n := r.Uvarint(); n > 0 && !r.Bad; n-- {
		if len(r.B) < 4 {
			return fmt.Errorf("messages: %w", errMalformed)
		}
		size := binary.BigEndian.Uint32(r.B)
		if uint64(size) > uint64(len(r.B)-4) {
			return fmt.Errorf("messages: %w", errMalformed)
		}
		m, err := decodeMessage(r.B[4 : 4+size : 4+size])
		if err != nil {
			return err
		}
		r.B = r.B[4+size:]
		if err := f(m, int(size)); err != nil {
			return err
		}
	}
	return r.end("messages")
}

func (l *link) read() error {
	socket := &linkReader{link: l}
	in := bufio.NewReaderSize(socket, 64<<10)
	for {
		socket.received = 0
		t, payload, err := readFrame(in, limits.Frame)
		if err == nil {
			err = l.dispatch(t, payload)
		}
		if errors.Is(err, errMalformed) || errors.Is(err, errFrameTooLarge) {
			l.conn.counts.malformed.Add(1)
		}
		if err != nil {
			return err
		}
	}
}

// linkReader reads from a link with a deadline per read instead of per frame. Because a large frame
// delays the peer's heartbeats, the reader also notifies the loop that data is still arriving.
type linkReader struct {
	*link
	received int  // bytes read since the end of the last frame or the last notification
	heard    bool // the last read returned data
}

// Read implements io.Reader.
func (p *linkReader) Read(b []byte) (int, error) {
	now := p.t.r.o.Clock.Now()
	if p.heard {
		p.conn.counts.heard.Store(now.UnixNano())
	}
	if err := p.conn.SetReadDeadline(now.Add(linkDeadline)); err != nil {
		return 0, err
	}
	n, err := p.conn.Read(b)
	p.heard = n > 0
	if p.received += n; p.received >= linkChunk {
		p.received = 0
		r, from := p.t.r, p.member
		r.box.put(event{do: func() { r.member.Receiving(from) }})
	}
	return n, err
}

func (l *link) dispatch(t frameType, payload []byte) error {
	r := reader{wire.Reader{B: payload}}
	switch t {
	case framePing:
		return nil
	case frameMessages:
		return decodeMessages(payload, l.deliver)
	case frameForward:
		f := &Forward{To: l.member, Ticket: r.Uvarint(), Data: r.B}
		if r.Bad || f.Ticket <= l.ticket {
			// If the same proposal arrived twice, one copy could be accepted and the other
			// rejected. The sender would then wrongly conclude that the proposal was dropped.
			return fmt.Errorf("forward: %w", errMalformed)
		}
		l.ticket = f.Ticket
		l.t.r.box.put(event{forward: f, link: l, size: len(f.Data) + entryOverhead})
		return nil
	case frameAnswer:
		a := &Answer{To: l.member, Ticket: r.Uvarint(), Index: r.Uvarint(), Term: r.Uvarint()}
		if err := r.end("answer"); err != nil {
			return err
		}
		l.mu.Lock()
		asked := l.forwards[a.Ticket]
		delete(l.forwards, a.Ticket)
		l.mu.Unlock()
		if !asked {
			return fmt.Errorf("response to a proposal that was not forwarded: %w", errMalformed)
		}
		l.t.r.box.put(event{answer: a})
		return nil
	case frameCall:
		return l.serveCall(&r)
	case frameReply:
		return l.handleReply(&r)
	}
	return fmt.Errorf("unexpected frame type %d: %w", t, errMalformed)
}

// deliver passes a message to the loop. It drops the message if the sender is not this link's peer.
func (l *link) deliver(m *pb.Message, size int) error {
	if m.GetFrom() != l.member || m.GetTo() != l.t.self {
		l.t.logger.Warn("dropped a message with a mismatched sender or recipient", "peer", hex(l.member), "from", hex(m.GetFrom()), "to", hex(m.GetTo()), "type", m.GetType().String())
		return nil
	}
	l.t.r.box.put(event{message: m, size: size + entryOverhead})
	return nil
}

func answerFrame(a Answer) []byte {
	b, at := beginFrame(nil, frameAnswer)
	for _, v := range [...]uint64{a.Ticket, a.Index, a.Term} {
		b = binary.AppendUvarint(b, v)
	}
	return endFrame(b, at)
}

// call sends a request and waits for the response.
func (l *link) call(ctx context.Context, method string, payload []byte) ([]byte, error) {
	done := make(chan callReply, 1)
	l.mu.Lock()
	if l.closed {
		l.mu.Unlock()
		return nil, ErrUnreachable
	}
	l.nextCall++
	id := l.nextCall
	l.calls[id] = done
	l.mu.Unlock()
	timeout := callTimeout
	if d, ok := ctx.Deadline(); ok {
		timeout = d.Sub(l.t.r.o.Clock.Now()) + callSlack
	}
	b, at := beginFrame(make([]byte, 0, len(payload)+len(method)+32), frameCall)
	b = binary.AppendUvarint(b, id)
	b = binary.AppendUvarint(b, uint64(max(timeout.Milliseconds(), 1)))
	b = wire.AppendBytes(b, []byte(method))
	b = endFrame(append(b, payload...), at)
	forget := func() {
		l.mu.Lock()
		delete(l.calls, id)
		l.mu.Unlock()
	}
	if !l.send(outgoing{frame: b}) {
		forget()
		return nil, ErrUnreachable
	}
	select {
	case reply := <-done:
		return reply.payload, reply.err
	case <-ctx.Done():
		forget()
		return nil, ctx.Err()
	}
}

func (l *link) handleReply(r *reader) error {
	id, failed := r.Uvarint(), r.Byte()
	var reply callReply
	switch failed {
	case 0:
		reply.payload = r.B
	case 1:
		reply.err = r.fault()
	default:
		r.Bad = true
	}
	if r.Bad {
		return fmt.Errorf("reply: %w", errMalformed)
	}
	l.mu.Lock()
	done := l.calls[id]
	delete(l.calls, id)
	l.mu.Unlock()
	if done != nil { // nil if the caller has stopped waiting
		done <- reply
	}
	return nil
}

// errCallTimeout is returned to the caller when a handler times out.
var errCallTimeout = fault.New(fault.Unavailable, "request timed out")

// errBusyCalls is returned to a peer whose calls in flight exceed linkCallBytes. Callers compare it
// with fault.ErrTooManyRequests.
var errBusyCalls = fault.New(fault.Exhausted, "too many requests")

func (l *link) serveCall(r *reader) error {
	id, ms := r.Uvarint(), r.Uvarint()
	method := r.bounded(maxMethod)
	payload := r.B
	if r.Bad {
		return fmt.Errorf("call: %w", errMalformed)
	}
	h := l.t.handlers[string(method)]
	l.mu.Lock()
	size := len(payload) + callOverhead
	busy := l.busy >= linkCallBytes // the last call admitted may exceed the limit by any amount
	if !busy && h != nil {
		l.busy += size
	}
	l.mu.Unlock()
	switch {
	case h == nil:
		l.mustSend(replyFrame(id, nil, fault.New(fault.Unsupported, "the member does not support this request")))
		return nil
	case busy:
		l.mustSend(replyFrame(id, nil, errBusyCalls))
		return nil
	}
	timeout := min(time.Duration(min(ms, 1<<31))*time.Millisecond, 10*time.Minute)
	l.t.workers.Go(func() { // not in l.served: a slow handler must not delay the next link
		ctx, cancel := context.WithTimeout(context.WithValue(l.ctx, callerKey{}, l.member), timeout)
		defer cancel()
		var answer []byte
		err := l.permit(string(method))
		if err == nil {
			answer, err = h(ctx, l.principal, payload)
		}
		l.mustSend(replyFrame(id, answer, err))
		l.mu.Lock()
		l.busy -= size
		l.mu.Unlock()
	})
	return nil
}

func replyFrame(id uint64, payload []byte, err error) []byte {
	b, at := beginFrame(make([]byte, 0, len(payload)+32), frameReply)
	b = binary.AppendUvarint(b, id)
	if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) {
		err = errCallTimeout
	}
	if err != nil {
		b = appendFault(append(b, 1), err)
	} else {
		b = append(append(b, 0), payload...)
	}
	return endFrame(b, at)
}

type callerKey struct{}

// Caller returns the ID of the calling member from a Handler's context.
func Caller(ctx context.Context) uint64 {
	id, _ := ctx.Value(callerKey{}).(uint64)
	return id
}

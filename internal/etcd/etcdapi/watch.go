package etcdapi

import (
	"context"
	"errors"
	"io"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"holdfast.dev/holdfast/internal/base/limits"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/security/usage"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/watch"
)

const watchService = "etcdserverpb.Watch"

// noWatchID is the watch ID in responses that do not refer to a specific watch: a rejected create
// request, or a progress notification for the whole stream.
const noWatchID = -1

// Reasons for rejecting a watch, which etcd sends as plain text.
var (
	errDuplicateWatchID = errors.New("mvcc: duplicate watch ID provided on the WatchStream")
	errEmptyWatchRange  = errors.New("mvcc: watcher range is empty")
)

func (a *API) watchServiceDesc() *grpc.ServiceDesc {
	return &grpc.ServiceDesc{
		ServiceName: watchService,
		HandlerType: (*any)(nil),
		Metadata:    pb.Watch_ServiceDesc.Metadata,
		Streams: []grpc.StreamDesc{{
			StreamName: "Watch", ServerStreams: true, ClientStreams: true,
			Handler: func(_ any, ss grpc.ServerStream) error { return a.watch(ss) },
		}},
	}
}

// watchSession is the state of one Watch call. mu is held while responses are written and during
// any operation that affects their order. A watch is created and acknowledged in a single critical
// section, so its events cannot precede the acknowledgment.
type watchSession struct {
	a    *API
	ss   grpc.ServerStream
	name string

	mu     sync.Mutex
	stream *watch.Stream // authorized as s.who; nil until the first watch is created
	who    policy.Principal
	byID   map[int64]*clientWatch // keyed by the client's watch ID
	// The session uses its own watch IDs with core and never reuses them, so a late event for a
	// canceled watch cannot be attributed to a new watch with the same client ID.
	byInner   map[int64]*clientWatch
	nextID    int64
	nextInner int64
	failed    chan error // receives the error that terminated core's stream; capacity 1
	counted   *usage.Request
	closed    bool // the call has ended; the goroutines that read requests and events can outlive it
}

// clientWatch is one watch of a session.
type clientWatch struct {
	id, inner        int64
	prevKV, fragment bool
}

func (a *API) watch(ss grpc.ServerStream) error {
	ctx, cancel := context.WithCancel(ss.Context())
	defer cancel()
	s := &watchSession{
		a: a, ss: ss, name: "/" + watchService + "/Watch", byID: map[int64]*clientWatch{}, byInner: map[int64]*clientWatch{},
		failed: make(chan error, 1), counted: usage.From(ctx),
	}
	defer s.close()
	requests := a.receive(s.name, func() error { return s.requests(ctx) })
	for {
		select {
		case err := <-requests:
			if err == nil {
				requests = nil // the client closed its send side; keep sending events
				continue
			}
			return watchEnd(err)
		case err := <-s.failed:
			return watchEnd(resumable(ctx, err))
		case <-a.leaderLost(ctx):
			return rpctypes.ErrGRPCNoLeader
		case <-ctx.Done():
			return watchEnd(streamEnd(ctx))
		}
	}
}

func watchEnd(err error) error {
	if errors.Is(err, context.Canceled) {
		return rpctypes.ErrGRPCWatchCanceled
	}
	return err
}

var errCannotAuthorize = status.Error(codes.Unavailable, "this member cannot authorize watches at present")

// resumable replaces "no leader", after which etcd's client gives up all watches of the stream,
// unless the client has asked for that error.
func resumable(ctx context.Context, err error) error {
	if errors.Is(grpcError(err), rpctypes.ErrGRPCNoLeader) && !requiresLeader(ctx) {
		return errCannotAuthorize
	}
	return err
}

// close ends all watches. Afterwards, the session starts no watch and sends no response.
func (s *watchSession) close() {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.closed = true
	s.counted.Watch(-len(s.byID))
	clear(s.byID)
	clear(s.byInner)

	if s.stream != nil {
		s.stream.Close()
		s.stream = nil
	}
}

// fail terminates the session with err, unless stream has been replaced by another stream.
func (s *watchSession) fail(stream *watch.Stream, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stream != stream {
		return
	}
	select {
	case s.failed <- err:
	default:
	}
}

// requests handles the client's requests until the client closes its side of the stream.
func (s *watchSession) requests(ctx context.Context) error {
	for {
		var r pb.WatchRequest
		if err := s.ss.RecvMsg(&r); err != nil {
			if errors.Is(err, io.EOF) {
				return nil
			}
			return err
		}
		var err error
		switch u := r.RequestUnion.(type) {
		case *pb.WatchRequest_CreateRequest:
			if u.CreateRequest != nil {
				err = s.create(ctx, u.CreateRequest)
			}
		case *pb.WatchRequest_CancelRequest:
			if u.CancelRequest != nil {
				err = s.cancel(u.CancelRequest.WatchId)
			}
		case *pb.WatchRequest_ProgressRequest:
			s.progress()
		}
		if err != nil {
			return err
		}
	}
}

// create starts a watch and responds to the client. Errors in the request are reported in the
// response. If this member is unavailable, create ends the stream instead, because a client resumes
// the watches of a broken stream but never a canceled watch.
func (s *watchSession) create(ctx context.Context, r *pb.WatchCreateRequest) error {
	key := r.Key
	if len(key) == 0 {
		key = []byte{0} // the smallest key
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		// The transport still delivers requests that arrived before the client left. Nothing would
		// close a stream that was opened now.
		return watch.ErrClosed
	}

	h := s.a.header()
	w, err := s.startLocked(ctx, r, key, h.revision)
	s.counted.Finish(0, 0, err != nil)
	switch {
	case status.Code(err) == codes.Unavailable:
		return resumable(ctx, err)
	case err != nil:
		return s.ss.SendMsg(&watchResponse{header: h, id: noWatchID, created: true, canceled: true, cancelReason: err.Error()})
	}
	return s.ss.SendMsg(&watchResponse{header: h, id: w.id, created: true})
}

// startLocked starts a watch. Unless the request has a start revision, the watch begins after the
// revision given by now. If the watch is rejected, startLocked returns the error to send to the
// client.
func (s *watchSession) startLocked(ctx context.Context, r *pb.WatchCreateRequest, key []byte, now int64) (*clientWatch, error) {
	if r.StartRevision < 0 {
		return nil, rpctypes.ErrCompacted
	}
	if err := s.openLocked(ctx); err != nil {
		return nil, s.a.clientError(s.name, err)
	}
	req := watch.Request{Span: spanOf(key, r.RangeEnd), StartRevision: r.StartRevision, PrevKV: r.PrevKv, ProgressNotify: r.ProgressNotify}
	// etcd sends each new revision in its own message. If a whole group commit arrives in one message,
	// kube-apiserver before 1.38 closes more of its own clients' watches. Its watch cache requests
	// progress notifications in all versions. Other watches keep the cheaper combined messages.
	req.Separate = r.ProgressNotify
	if req.StartRevision == 0 {
		// A client that reconnects resumes from the revision in the response, so the watch must
		// begin immediately after that revision.
		req.StartRevision = now + 1
	}
	if req.Span.Empty() {
		return nil, errEmptyWatchRange
	}
	for _, f := range r.Filters {
		switch f {
		case pb.WatchCreateRequest_NOPUT:
			req.NoPut = true
		case pb.WatchCreateRequest_NODELETE:
			req.NoDelete = true
		}
	}
	id := r.WatchId
	if id == 0 {
		for s.byID[s.nextID] != nil {
			s.nextID++
		}
		id = s.nextID
	} else if s.byID[id] != nil {
		return nil, errDuplicateWatchID
	}
	s.nextInner++
	req.ID = s.nextInner
	inner, err := s.stream.Watch(req)
	if err != nil {
		return nil, s.a.clientError(s.name, err)
	}
	if r.WatchId == 0 {
		s.nextID++
	}
	w := &clientWatch{id: id, inner: inner, prevKV: r.PrevKv, fragment: r.Fragment}
	s.byID[id], s.byInner[inner] = w, w
	s.counted.Watch(1)
	return w, nil
}

// openLocked ensures that core's stream belongs to the current caller. It identifies the caller
// again for each watch, because the user may have been created or deleted since the stream was
// opened.
func (s *watchSession) openLocked(ctx context.Context) error {
	who, err := s.a.identify(ctx)
	if err != nil {
		return err
	}
	if s.stream != nil {
		if sameCaller(who, s.who) {
			return nil
		}
		if len(s.byID) > 0 {
			return rpctypes.ErrGRPCInvalidAuthToken // the stream belongs to another user
		}
		s.stream.Close()
	}
	stream := s.a.core.NewWatchStream(who, mvcc.SpaceEtcd)
	s.stream, s.who = stream, who
	s.a.receive(s.name, func() error {
		err := s.events(ctx, stream, who)
		s.fail(stream, err)
		return err
	})
	return nil
}

// sameCaller reports whether a and b are the same principal with the same user, ignoring the auth
// revision.
func sameCaller(a, b policy.Principal) bool {
	return a.User() == b.User() && a.WithUser("", 0, false) == b.WithUser("", 0, false)
}

// cancel cancels a watch. It sends no response if the ID is unknown.
func (s *watchSession) cancel(id int64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	w := s.byID[id]
	if w == nil {
		return nil
	}
	s.stream.Cancel(w.inner)
	s.forgetLocked(w)
	return s.ss.SendMsg(&watchResponse{header: s.a.header(), id: id, canceled: true})
}

func (s *watchSession) forgetLocked(w *clientWatch) {
	s.counted.Watch(-1)
	delete(s.byID, w.id)
	delete(s.byInner, w.inner)
}

func (s *watchSession) progress() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stream != nil {
		s.stream.RequestProgress()
	}
}

// events writes the messages of stream to the client until stream is closed or ctx is done.
func (s *watchSession) events(ctx context.Context, stream *watch.Stream, who policy.Principal) (err error) {
	work, memory := s.a.core.Callers.BeginWork(ctx, who), &streamMemory{a: s.a, ctx: ctx}
	defer work.End()
	defer memory.Release()
	stream.Limit(work, memory)
	defer func() {
		if p := recover(); p != nil {
			err = s.a.panicked(s.name, p)
		}
	}()
	for {
		s.mu.Lock()
		created := s.nextInner
		s.mu.Unlock()
		m, err := stream.Recv(ctx)
		if err == nil {
			err = s.deliver(stream, m, created, memory)
		}
		if memory.dropUnused(); err != nil {
			return err
		}
	}
}

// deliver writes one message of stream, unless another stream has replaced it. created is the
// number of watches when the message was received. A progress message does not cover watches that
// were created later. However, the client would apply the message to all watches and would miss
// events of the new watches after reconnecting. If watches were created in the meantime, deliver
// therefore drops the progress message and requests progress again.
func (s *watchSession) deliver(stream *watch.Stream, m *watch.Message, created int64, memory *streamMemory) error {
	// Encode before locking for the write, because encoding may read a previous version from disk.
	s.mu.Lock()
	w := s.byInner[m.ID]
	s.mu.Unlock()
	if w == nil && m.ID != noWatchID {
		return nil // the watch was canceled
	}
	resp := &watchResponse{header: s.a.headerAt(m.Revision), id: noWatchID}
	if w != nil {
		resp.id = w.id
		var err error
		if resp.events, err = encodeEvents(m.Events, w); err != nil {
			return err
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stream != stream || w != nil && s.byInner[m.ID] != w {
		return nil
	}
	if m.Kind == watch.Progress && m.ID == noWatchID && s.nextInner != created {
		stream.RequestProgress()
		return nil
	}
	if m.Kind == watch.Canceled {
		resp.canceled, resp.compactRevision = true, m.CompactRevision
		if m.CompactRevision == 0 && m.Reason != nil {
			resp.cancelReason = s.a.clientError(s.name, m.Reason).Error()
		}
		s.forgetLocked(w)
	}
	// gofail: var beforeSendWatchResponse struct{}
	if w != nil && w.fragment {
		return sendFragments(s.ss, resp, limits.Message(s.a.o.MaxRequestBytes))
	}
	return memory.send(s.ss, resp)
}

// A revision with more than joinedEvents events is encoded once for all watches, into parts of
// joinedBytes, which the transport does not copy.
const (
	joinedEvents = 256
	joinedBytes  = 64 << 10
)

// encodeEvents returns the encoded events for w.
func encodeEvents(events []*watch.Event, w *clientWatch) ([][]byte, error) {
	n := len(events)
	if n <= joinedEvents || events[0].KV.ModRevision != events[n-1].KV.ModRevision {
		return encodeParts(events, w, false)
	}
	type form struct {
		prevKV, fragment bool
		events           int
	}
	return watch.EncodedRun(events, form{w.prevKV, w.fragment, n}, func() ([][]byte, error) { return encodeParts(events, w, true) })
}

// encodeParts encodes events. An event with a large value consists of several parts, so that the
// transport reads the value where it already is. A watch that accepts fragments gets only parts with
// whole events, because sendFragments splits a response between parts.
func encodeParts(events []*watch.Event, w *clientWatch, join bool) (out [][]byte, err error) {
	if !join && len(events) > 0 {
		out = make([][]byte, 0, len(events))
	}
	var joined []byte // events that are not in out yet
	endPart := func() {
		if len(joined) > 0 {
			out, joined = append(out, joined), joined[len(joined):]
		}
	}
	for _, e := range events {
		var prev *mvcc.KV
		if w.prevKV {
			if prev, err = e.Prev(); err != nil {
				return nil, err
			}
		}
		switch {
		case !w.fragment && (len(e.KV.Value) >= spliceAt || prev != nil && len(prev.Value) >= spliceAt):
			endPart()
			out = appendEventParts(out, &e.Event, prev)
		case join:
			n := sizeEvent(&e.Event, prev)
			if cap(joined)-len(joined) < sizeMessage(n) {
				endPart()
				joined = make([]byte, 0, max(sizeMessage(n), joinedBytes))
			}
			joined = appendEvent(joined, n, &e.Event, prev)
		default:
			wire, err := e.Encoded(w.prevKV, encodeShared)
			if err != nil {
				return nil, err
			}
			out = append(out, wire)
		}
	}
	endPart()
	return out, nil
}

func encodeShared(e *watch.Event, prev *mvcc.KV) []byte { return encodeEvent(&e.Event, prev) }

// sendFragments sends resp in parts smaller than limit, unless a single event is larger. All parts
// but the last are marked as fragments.
func sendFragments(ss grpc.ServerStream, resp *watchResponse, limit int) error {
	events := resp.events
	if len(events) < 2 || resp.wireSize() < limit {
		return ss.SendMsg(resp)
	}
	for {
		part := *resp
		part.fragment = true
		size, n := part.headSize()+len(events[0]), 1
		for n < len(events) && size+len(events[n]) < limit {
			size += len(events[n])
			n++
		}
		part.events, events = events[:n], events[n:]
		part.fragment = len(events) > 0
		if err := ss.SendMsg(&part); err != nil {
			return err
		}
		if len(events) == 0 {
			return nil
		}
	}
}

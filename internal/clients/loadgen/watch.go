package loadgen

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"holdfast.dev/holdfast/internal/base/wait"
)

// watchLoad writes keys that have many watchers, and measures when each watcher receives the event.
// Watchers and writes are spread across groups. Every watcher must receive each write to its group
// exactly once and in order. Watchers share one stream per connection, as in the etcd client.
type watchLoad struct {
	s       *session
	groups  []group
	streams []*watchStream
	cancel  context.CancelFunc
	wg      sync.WaitGroup
	// apiServer makes the watchers behave like those of a Kubernetes API server: they request
	// previous values and progress notifications, and expect delete events.
	apiServer bool
	compacted atomic.Int64 // previous values up to this revision may have been compacted
}

// group counts the writes to one prefix.
type group struct {
	acked, unknown atomic.Int64 // unknown counts failed requests that may have been applied
}

// watchStream is one stream with several watchers.
type watchStream struct {
	index    int
	groupOf  []int   // group of each watcher, indexed by watch ID
	last     []int64 // last revision that each watcher has seen
	got      []atomic.Int64
	send     func(*pb.WatchRequest) error
	asked    atomic.Int64 // time of the oldest unanswered progress request, or 0
	created  int
	ready    chan struct{}
	finished chan struct{}
	err      error // set before finished is closed
}

// Series indexes for watchLoad.
const seriesWrite, seriesDelivery = 0, 1

func (l *watchLoad) kinds() []kind {
	return []kind{{name: "put", request: true, payload: l.s.ValueSize + len(l.s.prefix()) + digits + groupDigits}, {name: "delivery"}}
}

// groupDigits is the number of bytes that the group number and its slash add to a key.
const groupDigits = 9

func (l *watchLoad) groupPrefix(g int) []byte {
	return fmt.Appendf(nil, "%s%08d/", l.s.prefix(), g)
}

func (l *watchLoad) prepare(ctx context.Context) (string, error) {
	s := l.s
	n := min(len(s.conns), s.Watchers)
	return fmt.Sprintf("%d watchers on %d streams", s.Watchers, n), l.start(ctx, n, s.Watchers, s.Groups)
}

// start opens n streams, and waits until their watchers are created.
func (l *watchLoad) start(ctx context.Context, n, watchers, groups int) error {
	s := l.s
	l.groups = make([]group, groups)
	for i := range n {
		l.streams = append(l.streams, &watchStream{index: i, ready: make(chan struct{}), finished: make(chan struct{})})
	}
	for w := range watchers {
		st, g := l.streams[w%n], w%groups
		st.groupOf = append(st.groupOf, g)
	}
	open, cancel := context.WithCancel(context.WithoutCancel(ctx))
	l.cancel = cancel
	for _, st := range l.streams {
		st.last, st.got = make([]int64, len(st.groupOf)), make([]atomic.Int64, len(st.groupOf))
		if err := l.open(open, st); err != nil {
			return err
		}
	}
	limit, stop := context.WithTimeout(ctx, max(s.Timeout, firstResponseTimeout))
	defer stop()
	for _, st := range l.streams {
		select {
		case <-st.ready:
		case <-st.finished:
			return fmt.Errorf("failed to create a watch: %w", st.err)
		case <-limit.Done():
			return fmt.Errorf("failed to create all watches: %w", limit.Err())
		}
	}
	return nil
}

// open opens a stream, creates its watchers and starts receiving.
func (l *watchLoad) open(ctx context.Context, st *watchStream) error {
	stream, err := pb.NewWatchClient(l.s.conn(st.index)).Watch(ctx)
	if err != nil {
		return err
	}
	st.send = stream.Send
	l.wg.Go(func() {
		st.err = l.receive(st, stream.Recv)
		close(st.finished)
	})
	for id, g := range st.groupOf {
		prefix := l.groupPrefix(g)
		req := &pb.WatchCreateRequest{Key: prefix, RangeEnd: prefixEnd(prefix), WatchId: int64(id + 1), PrevKv: l.apiServer, ProgressNotify: l.apiServer}
		if err := stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: req}}); errors.Is(err, io.EOF) {
			<-st.finished // Recv returns the reason
			return st.err
		} else if err != nil {
			return err
		}
	}
	return nil
}

// receive handles responses until the stream closes.
func (l *watchLoad) receive(st *watchStream, recv func() (*pb.WatchResponse, error)) error {
	for {
		resp, err := recv()
		if err != nil {
			if errors.Is(err, io.EOF) {
				err = errors.New("the server closed the stream")
			}
			return err
		}
		w := int(resp.WatchId) - 1
		switch {
		case l.apiServer && resp.WatchId == allWatchers && !resp.Canceled:
			l.progress(st, resp.GetHeader().GetRevision())
			continue
		case w < 0 || w >= len(st.groupOf):
			return incorrectResponse("received a watch response for an unknown watcher")
		case resp.Canceled:
			return fmt.Errorf("a watch was canceled: %s", resp.CancelReason)
		case resp.Created:
			if st.created++; st.created == len(st.groupOf) {
				close(st.ready)
			}
		}
		l.deliver(st, w, resp)
	}
}

// allWatchers is the watch ID in the response to a progress request.
const allWatchers = -1

// requestProgress sends a progress request on every stream. A server may ignore the request while a
// watcher is behind, so latency is measured from the oldest unanswered request.
func (l *watchLoad) requestProgress() {
	for _, st := range l.streams {
		st.asked.CompareAndSwap(0, int64(time.Since(l.s.origin)))
		// If the stream has closed, its receiver reports the cause.
		_ = st.send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}})
	}
}

// progress handles the response to a progress request. No event up to revision may follow it.
func (l *watchLoad) progress(st *watchStream, revision int64) {
	for w := range st.last {
		st.last[w] = max(st.last[w], revision)
	}
	if asked := st.asked.Swap(0); asked != 0 {
		l.s.rec.get().record(seriesProgress, st.index, time.Since(l.s.origin)-time.Duration(asked), nil)
	}
}

// deliver handles the events for one watcher.
func (l *watchLoad) deliver(st *watchStream, w int, resp *pb.WatchResponse) {
	now, rec := time.Since(l.s.origin), l.s.rec.get()
	for _, e := range resp.Events {
		var err error
		sent := time.Duration(0)
		deleted := l.apiServer && e.Kv != nil && e.Type == mvccpb.Event_DELETE
		if e.Kv != nil && len(e.Kv.Value) >= minValue {
			sent = time.Duration(binary.LittleEndian.Uint64(e.Kv.Value))
		} else if !deleted {
			err = incorrectResponse("an event does not contain the written value")
		}
		if l.apiServer && e.PrevKv == nil && e.Kv.GetVersion() != 1 && e.Kv.GetModRevision() > l.compacted.Load() {
			err = incorrectResponse("an event does not contain the previous value")
		}
		if e.Kv != nil && e.Kv.ModRevision <= st.last[w] {
			err = incorrectResponse("an event was duplicated or delivered out of order")
		} else if e.Kv != nil {
			st.last[w] = e.Kv.ModRevision
		}
		if !deleted || err != nil { // a delete event has no value that could carry a time
			rec.record(seriesDelivery, st.index, now-sent, err)
		}
		st.got[w].Add(1)
	}
}

func (l *watchLoad) worker(i int) (worker, error) {
	s, cc, r := l.s, l.s.conn(i), l.s.random(i)
	req, resp := &pb.PutRequest{Value: make([]byte, s.ValueSize)}, &pb.PutResponse{}
	keys := make([][]byte, s.Groups)
	for g := range keys {
		keys[g] = append(l.groupPrefix(g), "0000000000"...)
	}
	return func(ctx context.Context) (int, error) {
		g := r.IntN(s.Groups)
		req.Key = keys[g]
		setKey(req.Key, r.IntN(s.Keys))
		fill(req.Value, r)
		binary.LittleEndian.PutUint64(req.Value, uint64(time.Since(s.origin)))
		err := cc.Invoke(ctx, pb.KV_Put_FullMethodName, req, resp, s.call...)
		if err == nil {
			l.groups[g].acked.Add(1)
		} else if !refused(err) {
			l.groups[g].unknown.Add(1)
		}
		return seriesWrite, err
	}, nil
}

// refused reports whether err guarantees that the write was not applied.
func refused(err error) bool {
	switch status.Code(err) {
	case codes.InvalidArgument, codes.PermissionDenied, codes.ResourceExhausted, codes.Unauthenticated, codes.FailedPrecondition:
		return true
	}
	return false
}

// settle waits until every watcher has received every write of its group.
func (l *watchLoad) settle(ctx context.Context) error {
	var missing int64
	for range wait.NowAndEvery(ctx, time.Millisecond) {
		if missing = l.missing(); missing == 0 {
			return nil
		}
		for _, st := range l.streams {
			select {
			case <-st.finished:
				l.s.rec.get().record(seriesDelivery, st.index, 0, incorrectResponse("a watch stream closed: "+failureKind(st.err)))
				return fmt.Errorf("a watch stream closed: %w", st.err)
			default:
			}
		}
	}
	for range missing {
		l.s.rec.get().record(seriesDelivery, 0, maxLatency, incorrectResponse("a write was never delivered"))
	}
	return fmt.Errorf("%d watch events were not delivered", missing)
}

// missing returns how many deliveries of acknowledged writes are missing. If writes have failed,
// the result is a lower bound, because deliveries of writes with an unknown outcome are also
// counted.
func (l *watchLoad) missing() (n int64) {
	for _, st := range l.streams {
		for w, g := range st.groupOf {
			if d := l.groups[g].acked.Load() - st.got[w].Load(); d > 0 {
				n += d
			}
		}
	}
	return n
}

func (l *watchLoad) finish(ctx context.Context) error {
	if l.cancel != nil {
		l.cancel()
	}
	l.wg.Wait()
	return l.s.removeKeys(ctx)
}

package agentapi

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// survivor is a server without a leader. Its stale reads fail with staleErr, if that is set.
type survivor struct {
	directory
	staleErr error
	reads    atomic.Int64
}

func (s *survivor) Lookup(_ context.Context, _ policy.Principal, r core.LookupRequest) (core.Answer, error) {
	if !r.Serializable {
		return core.Answer{}, core.ErrNoLeader
	}
	s.reads.Add(1)
	return core.Answer{}, s.staleErr
}

func (s *survivor) Servers(context.Context, policy.Principal) ([]core.Server, error) {
	return []core.Server{{ID: 1, Name: "a", Voter: true}}, nil
}

func staleRead() core.LookupRequest {
	r := question1()
	r.Serializable = true
	return r
}

func serveDirectory(t *testing.T, d Directory) string {
	address, _ := serve(t, listen(t), ServerOptions{Directory: d, Principal: open})
	return address
}

// stoppedClock keeps every backoff from ending, and every probe from becoming old.
func stoppedClock(o ClientOptions) ClientOptions {
	now := time.Now()
	o.Now = func() time.Time { return now }
	return o
}

// TestDeletedTokenIsNotRetriedWithoutLeader: the server without a leader has missed the deletion.
func TestDeletedTokenIsNotRetriedWithoutLeader(t *testing.T) {
	t.Parallel()
	isolated := &survivor{}
	current := &directory{lookup: func(context.Context, core.LookupRequest) (core.Answer, error) {
		return core.Answer{}, state.ErrTokenNotFound
	}}
	c := client(t, inOrder(options(serveDirectory(t, isolated), serveDirectory(t, current))))
	_, err := c.Lookup(t.Context(), anybody, staleRead()) // shows that the first server has no leader
	mustFail(t, "the first read", err, nil)
	for range 5 {
		_, err := c.Lookup(t.Context(), anybody, staleRead())
		mustFail(t, "a read with the deleted token", err, state.ErrTokenNotFound)
	}
	if n := isolated.reads.Load(); n != 1 {
		t.Errorf("the server without a leader served %d reads, want 1", n)
	}
}

// TestStaleReadThatNeedsLeaderBacksOff: only a leader can say that a token is unknown.
func TestStaleReadThatNeedsLeaderBacksOff(t *testing.T) {
	t.Parallel()
	last := &survivor{staleErr: core.ErrNoLeader}
	c := client(t, stoppedClock(impatient(options(serveDirectory(t, last)))))
	if _, err := c.Lookup(t.Context(), anybody, staleRead()); err == nil || last.reads.Load() != 1 {
		t.Errorf("got %v after %d attempts, want an error after one attempt", err, last.reads.Load())
	}
}

func TestStaleReadsIgnoreCallsThatNeedLeader(t *testing.T) {
	t.Parallel()
	dead := listen(t)
	dead.Close()
	c := client(t, stoppedClock(inOrder(options(serveDirectory(t, &survivor{}), dead.Addr().String()))))
	var held atomic.Bool
	c.o.After = func(d time.Duration) <-chan time.Time {
		if d == retryTimeout {
			return nil
		}
		if d > 0 {
			held.Store(true)
		}
		return time.After(d)
	}
	ctx, cancel := context.WithCancel(t.Context())
	var retrying sync.WaitGroup
	retrying.Go(func() { c.Lookup(ctx, anybody, question1()) })
	testkit.Until(t, "all servers are backing off", held.Load)
	limited, stop := context.WithTimeout(ctx, time.Minute)
	defer stop()
	_, err := c.Lookup(limited, anybody, staleRead())
	mustFail(t, "a stale read", err, nil)
	cancel()
	retrying.Wait()
}

// TestStaleReadLeavesFrozenServers: two hosts accept connections, but never respond.
func TestStaleReadLeavesFrozenServers(t *testing.T) {
	t.Parallel()
	c := client(t, inOrder(options(listen(t).Addr().String(), listen(t).Addr().String(), serveDirectory(t, &survivor{}))))
	c.pool.current.transport.HTTP2.SendPingTimeout = 0 // so that no connection times out
	testkit.Eventually(t, "a stale read succeeds", func() error {
		ctx, cancel := context.WithTimeout(t.Context(), pingTime)
		defer cancel()
		_, err := c.Lookup(ctx, anybody, staleRead())
		return err
	})
}

func TestStaleReadsReturnToServerWithLeader(t *testing.T) {
	t.Parallel()
	isolated, returning := serveDirectory(t, &survivor{}), serveDirectory(t, &directory{})
	var up atomic.Bool
	var elapsed atomic.Int64
	o, began := inOrder(options(returning, isolated)), time.Now()
	o.Now = func() time.Time { return began.Add(time.Duration(elapsed.Load())) }
	o.Dial = func(ctx context.Context, address string) (net.Conn, error) {
		if address == returning && !up.Load() {
			return nil, net.ErrClosed
		}
		return dialPlain(ctx, address)
	}
	c := client(t, o)
	if found, err := c.Lookup(t.Context(), anybody, staleRead()); err != nil || found.KnownLeader {
		t.Fatalf("got %+v and %v, want the answer of the server without a leader", found, err)
	}
	up.Store(true)
	testkit.Until(t, "a server with a leader serves the stale reads", func() bool {
		elapsed.Add(int64(maxBackoff))
		found, err := c.Lookup(t.Context(), anybody, staleRead())
		return err == nil && found.KnownLeader
	})
}

func TestCallsThatAwaitLeaderLeaveRoomForStaleReads(t *testing.T) {
	t.Parallel()
	entered, leave := make(chan struct{}), make(chan struct{})
	d := &directory{discover: func([]catalog.Op) (catalog.Outcome, error) { close(entered); <-leave; return catalog.Outcome{}, nil }}
	address, _ := serve(t, listen(t), ServerOptions{Directory: d, Principal: open, MaxActive: 1})
	c := client(t, options(address))
	var writing sync.WaitGroup
	writing.Go(func() { c.Discover(t.Context(), anybody, set()) })
	<-entered
	_, err := c.Lookup(t.Context(), anybody, staleRead())
	mustFail(t, "a stale read", err, nil)
	close(leave)
	writing.Wait()
}

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"os/exec"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// The quiet client sends a put every quietInterval, whether or not earlier puts have returned.
const quietInterval, quietTimeout = 10 * time.Millisecond, 8 * time.Second

// quietFailure is the quiet client's key in sample.Failures.
const quietFailure = "put of the quiet client"

// leadIn is how long the quiet client runs before the leader receives its signal.
const leadIn = 400 * time.Millisecond

// request is one put of the quiet client. Times are relative to the start of the client.
type request struct {
	due, done time.Duration
	member    string // the address to which it was sent
	revision  int64  // 0 if it failed
}

func (r *request) failed() bool     { return r.revision == 0 }
func (r *request) latency() float64 { return millis(r.done - r.due) }

func millis(d time.Duration) float64 { return float64(d.Microseconds()) / 1e3 }

// quietClient is etcd's Go client with the endpoints of all members.
type quietClient struct {
	kv          pb.KVClient
	send        func(ctx context.Context, n int) (member string, revision int64) // the nth request
	begin       time.Time
	requests    []*request
	inFlight    sync.WaitGroup
	lastSuccess atomic.Int64 // a time.Duration
}

// newQuietClient returns once a put has succeeded through every member.
func newQuietClient(ctx context.Context, c *cluster, client *clientv3.Client) (*quietClient, error) {
	q, reached := &quietClient{kv: pb.NewKVClient(client.ActiveConnection())}, map[string]bool{}
	q.send = func(ctx context.Context, _ int) (string, int64) { return q.put(ctx) }
	return q, testkit.Poll(ctx, 2*quietTimeout, func() error {
		if member, revision := q.put(ctx); revision > 0 {
			reached[member] = true
		}
		if len(reached) < len(c.Members) {
			return errors.New("the quiet client has not reached every member")
		}
		return nil
	})
}

// put is like clientv3.Client.Put, which does not tell where it sent the request.
func (q *quietClient) put(ctx context.Context) (member string, revision int64) {
	ctx, cancel := context.WithTimeout(ctx, quietTimeout)
	defer cancel()
	var to peer.Peer
	resp, err := q.kv.Put(ctx, &pb.PutRequest{Key: []byte("quiet"), Value: make([]byte, 256)}, grpc.WaitForReady(true), grpc.Peer(&to))
	if err != nil {
		return fmt.Sprint(to.Addr), 0
	}
	return fmt.Sprint(to.Addr), resp.Header.Revision
}

func (q *quietClient) now() time.Duration { return time.Since(q.begin) }

// sendUntil sends the puts that are due before end, and returns at end.
func (q *quietClient) sendUntil(ctx context.Context, end time.Duration) {
	if q.begin.IsZero() {
		q.begin = time.Now()
	}
	for {
		n := len(q.requests)
		r := &request{due: time.Duration(n) * quietInterval}
		if !pause(ctx, min(r.due, end)-q.now()) || r.due >= end {
			return
		}
		q.requests = append(q.requests, r)
		q.inFlight.Go(func() {
			r.member, r.revision = q.send(ctx, n)
			if r.done = q.now(); !r.failed() {
				q.lastSuccess.Store(int64(r.done))
			}
		})
	}
}

// measureFault sends w.signal to the leader while the quiet client runs.
func (b *bench) measureFault(ctx context.Context, c *cluster, w workload) (sample, error) {
	client, leader := c.client(), c.Leader()
	defer client.Close()
	q, err := newQuietClient(ctx, c, client)
	if err != nil {
		return sample{}, err
	}
	q.sendUntil(ctx, leadIn+rand.N(3*quietInterval)) // a put may be in flight to any member, or to none
	fault := q.now()
	leader.Signal(w.signal)
	q.sendUntil(ctx, fault+w.length)
	// A slow election extends the measurement.
	for ctx.Err() == nil && q.now() < fault+quietTimeout && q.now()-time.Duration(q.lastSuccess.Load()) > 5*quietInterval {
		q.sendUntil(ctx, q.now()+10*quietInterval)
	}
	end := q.now()
	leader.Kill()
	if w.signal != syscall.SIGSTOP {
		pause(ctx, 10*quietInterval)
		leader.Launch() // it recovers while lost requests wait for their timeout
	}
	q.inFlight.Wait()
	s := faultSample(q.requests, leader.Address(clustertest.Client), fault, end)
	if w.name != chartedWorkload {
		s.Trace = nil
	}
	return s, ctx.Err()
}

// faultSample summarizes requests that were sent until end, around a fault of the member leader.
func faultSample(requests []*request, leader string, fault, end time.Duration) sample {
	s := sample{Trace: &trace{Start: millis(-fault)}}
	successes := []time.Duration{0, end}
	for i, r := range requests {
		s.Trace.Latencies = append(s.Trace.Latencies, r.latency())
		if r.member != leader {
			s.Slowest = max(s.Slowest, r.latency())
		}
		switch {
		case !r.failed():
			successes = append(successes, min(r.done, end))
			continue
		case r.member == leader:
			s.FailedAtLeader++
		default:
			s.FailedElsewhere++
		}
		s.Trace.Failed = append(s.Trace.Failed, i)
	}
	slices.Sort(successes)
	for i, at := range successes[1:] {
		if at > fault {
			s.Pause = max(s.Pause, millis(at-successes[i]))
		}
	}
	return s
}

// neighbor returns a command that runs at a lower priority than the members and the quiet client.
func neighbor(ctx context.Context, program string, args []string) *exec.Cmd {
	return exec.CommandContext(ctx, "nice", append([]string{"-n", "5", program}, args...)...)
}

// beside runs the quiet client for length. A failed request counts with the time until it failed.
func (q *quietClient) beside(ctx context.Context, length time.Duration) sample {
	q.sendUntil(ctx, length)
	q.inFlight.Wait()
	s := sample{Failures: map[string]int64{}}
	var latencies []time.Duration
	for _, r := range q.requests {
		if latencies = append(latencies, r.done-r.due); r.failed() {
			s.Failures[quietFailure]++
		}
	}
	s.setLatencies(latencies)
	return s
}

// seedList writes the values that the listers read.
func (b *bench) seedList(ctx context.Context, c *cluster, w workload) error {
	w.total, w.warmup = 1, 0
	_, err := b.measureLoad(ctx, c, w)
	return err
}

// measureListers runs the quiet client beside `holdfast bench list`.
func (b *bench) measureListers(ctx context.Context, c *cluster, w workload) (sample, error) {
	client := c.client()
	defer client.Close()
	q, err := newQuietClient(ctx, c, client)
	if err != nil {
		return sample{}, err
	}
	var out bytes.Buffer
	load := w
	load.keys = 1 // the command writes this many keys, but lists all that exist
	load.length, load.warmup = w.warmup+w.length, 0
	cmd := neighbor(ctx, b.binary, b.arguments(c, load))
	cmd.Stdout = &out
	listers := testkit.Spawn(c.t, cmd)
	defer listers.Kill()
	for listers.Running() && !listers.Log.Contains("measuring") {
		pause(ctx, quietInterval)
	}
	pause(ctx, w.warmup)
	s := q.beside(ctx, w.length)
	if err := listers.Wait(); err != nil {
		return s, fmt.Errorf("%w\n%s", err, listers.Log.Tail())
	}
	theirs, err := parseReport(out.Bytes(), w)
	s.PerSecond, s.MiB = theirs.PerSecond, theirs.MiB
	maps.Copy(s.Failures, theirs.Failures)
	return s, err
}

// measureWriters runs the quiet client beside etcd's benchmark tool. The tool has no time limit, so
// it is killed, and its throughput is computed from the revision of the store.
func (b *bench) measureWriters(ctx context.Context, c *cluster, w workload) (sample, error) {
	client := c.client()
	defer client.Close()
	q, err := newQuietClient(ctx, c, client)
	if err != nil {
		return sample{}, err
	}
	revision := func() int64 {
		resp, err := client.Get(ctx, "quiet", clientv3.WithSerializable())
		testkit.Check(c.t, err)
		return resp.Header.Revision
	}
	idle := revision()
	writers := testkit.Spawn(c.t, neighbor(ctx, b.tool, toolArguments(c, w, len(c.Members), math.MaxInt32)))
	defer writers.Kill()
	testkit.Until(c.t, "the writers have started", func() bool { return revision() > idle+10 || !writers.Running() })
	pause(ctx, w.warmup)
	first := revision()
	s := q.beside(ctx, w.length)
	puts := revision() - first - int64(len(q.requests))
	s.PerSecond = float64(puts) / q.now().Seconds()
	if !writers.Running() {
		return s, fmt.Errorf("the writers exited early:\n%s", writers.Log.Tail())
	}
	return s, nil
}

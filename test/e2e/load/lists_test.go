package load

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/record"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// lengths is a codec that does not decode answers: the client must not be what takes the time.
type lengths struct{}

func (lengths) Name() string { return "proto" }

func (lengths) Marshal(v any) (mem.BufferSlice, error) {
	b, err := proto.Marshal(v.(proto.Message))
	return mem.BufferSlice{mem.SliceBuffer(b)}, err
}

func (lengths) Unmarshal(data mem.BufferSlice, v any) error {
	*v.(*int) = data.Len()
	return nil
}

// rawConn connects to a member without decoding what it answers; every connection reads through wrap.
func rawConn(c *fixture.TestCluster, member int, wrap func(net.Conn) net.Conn) *grpc.ClientConn {
	c.T.Helper()
	conn, err := grpc.NewClient("passthrough:///"+c.Members[member].Address(clustertest.Client),
		grpc.WithTransportCredentials(credentials.NewTLS(c.AdminTLS())),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(1<<31-1), grpc.ForceCodecV2(lengths{})),
		grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
			if err != nil {
				return nil, err
			}
			return wrap(conn), nil
		}))
	testkit.Check(c.T, err)
	c.T.Cleanup(func() { conn.Close() })
	return conn
}

// fillLists puts total bytes of values of 16 KiB each under "list/".
func fillLists(ctx context.Context, c *fixture.TestCluster, total int64) {
	c.T.Helper()
	const size = 16 << 10
	cl := c.Dial(0)
	value := strings.Repeat("v", size)
	fixture.InParallel(c.T, 16, int(total/size/32), func(batch int) error {
		ops := make([]clientv3.Op, 32)
		for i := range ops {
			ops[i] = clientv3.OpPut(fmt.Sprintf("list/%08d", batch*32+i), value)
		}
		_, err := cl.Txn(ctx).Then(ops...).Commit()
		return err
	})
}

// TestLargeListsLoseNoEvent: full lists in a loop on the port on which a thousand watchers wait for events.
func TestLargeListsLoseNoEvent(t *testing.T) {
	// Ten concurrent lists of 500 MB take 12 GB in the member, and half as much in this process.
	size, lists := sample.Pick[int64](8<<20, 500<<20), sample.Pick(2, 10)
	watchers, rate, lasts := sample.Pick(100, 1000), 200, sample.Pick(2*time.Second, time.Minute)
	c := fixture.WithClients(t, clustertest.Start(t, clustertest.Etcd, 1, clustertest.Flags("--quota-backend-bytes", strconv.Itoa(8<<30))))
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Minute)
	defer cancel()
	fillLists(ctx, c, size)

	const clients = 10
	var mu sync.Mutex
	var delays []time.Duration
	var got, wrong atomic.Int64
	var work, opened sync.WaitGroup
	watching, stop := context.WithCancel(ctx)
	defer work.Wait()
	defer stop()
	var start [clients]*clientv3.Client
	for i := range start {
		start[i] = c.Dial(0)
	}
	for i := range watchers {
		opened.Add(1)
		ch := start[i%clients].Watch(watching, fmt.Sprintf("watched/%d", i), clientv3.WithCreatedNotify())
		work.Go(func() {
			var last int64
			for r := range ch {
				if r.Created {
					opened.Done()
				}
				for _, e := range r.Events {
					seen := time.Now().UnixNano()
					n := int64(binary.BigEndian.Uint64(e.Kv.Value[8:]))
					if n != last+1 { // lost, doubled or out of order
						wrong.Add(1)
					}
					last = n
					got.Add(1)
					mu.Lock()
					delays = append(delays, time.Duration(seen-int64(binary.BigEndian.Uint64(e.Kv.Value))))
					mu.Unlock()
				}
			}
		})
	}
	opened.Wait()

	writer := c.Dial(0)
	sent := make([]int64, watchers)
	total := int64(0)
	write := func(d time.Duration) {
		tick := time.NewTicker(time.Second / time.Duration(rate))
		defer tick.Stop()
		for end := time.Now().Add(d); time.Now().Before(end); total++ {
			<-tick.C
			i := int(total) % watchers
			sent[i]++
			v := binary.BigEndian.AppendUint64(nil, uint64(time.Now().UnixNano()))
			_, err := writer.Put(ctx, fmt.Sprintf("watched/%d", i), string(binary.BigEndian.AppendUint64(v, uint64(sent[i]))))
			testkit.Check(t, err)
		}
	}
	settle := func() []time.Duration {
		testkit.Until(t, "every event has arrived", func() bool { return got.Load() >= total })
		mu.Lock()
		defer mu.Unlock()
		d := delays
		delays = nil
		slices.Sort(d)
		return d
	}
	write(lasts / 4)
	quiet := settle()

	listing, end := context.WithCancel(ctx)
	var listers sync.WaitGroup
	var listed, bytes atomic.Int64
	for range lists {
		conn := rawConn(c, 0, func(c net.Conn) net.Conn { return c })
		listers.Go(func() {
			for listing.Err() == nil {
				var n int
				err := conn.Invoke(listing, "/etcdserverpb.KV/Range", &pb.RangeRequest{Key: []byte("list/"), RangeEnd: []byte("list0")}, &n)
				if err != nil && listing.Err() == nil {
					t.Errorf("list: %v", err)
					return
				}
				listed.Add(1)
				bytes.Add(int64(n))
			}
		})
	}
	write(lasts)
	loud := settle()
	end()
	listers.Wait()
	lost := total - got.Load()
	p := func(d []time.Duration, q float64) float64 {
		return float64(d[int(q*float64(len(d)-1))]) / float64(time.Millisecond)
	}
	if lost != 0 || wrong.Load() != 0 {
		t.Errorf("%d events lost, %d doubled or out of order", lost, wrong.Load())
	}
	t.Logf("%d lists with %d bytes were read", listed.Load(), bytes.Load())
	record.Target(t, "large-lists", p(loud, .99) <= 150, "With %d repeated lists of %d MB and %s watchers, %d of %s events were lost. Latency was p50 %.0f ms, p99 %.0f ms, maximum %.0f ms (p99 %.0f ms without lists).",
		lists, size>>20, fixture.Thousands(watchers), lost, fixture.Thousands(int(total)), p(loud, .5), p(loud, .99), p(loud, 1), p(quiet, .99))
}

// slowly reads a kilobyte a second, once it is told to.
type slowly struct {
	net.Conn
	slow *atomic.Bool
}

func (s slowly) Read(b []byte) (int, error) {
	if !s.slow.Load() {
		return s.Conn.Read(b)
	}
	<-time.After(time.Second)
	return s.Conn.Read(b[:min(len(b), 1024)])
}

// TestSlowReadersUseBoundedMemory: clients that request all keys and read only a kilobyte a second must not use more memory than the member's budget,
// or block other clients. A client that reads as fast as it can gets one answer that is larger than the budget.
func TestSlowReadersUseBoundedMemory(t *testing.T) {
	for _, megabytes := range sample.Pick([]int64{16}, []int64{64, 1024}) { // within and above the budget
		t.Run(fmt.Sprint(megabytes, "MB"), func(t *testing.T) { readListsSlowly(t, megabytes<<20, sample.Pick(4, 50)) })
	}
}

func readListsSlowly(t *testing.T, size int64, readers int) {
	c := fixture.WithClients(t, clustertest.Start(t, clustertest.Etcd, 1, clustertest.Flags("--quota-backend-bytes", strconv.Itoa(8<<30))))
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Minute)
	defer cancel()
	fillLists(ctx, c, size)
	// The table cache has a limit of its own, so fill it first.
	if _, err := listOf(ctx, rawConn(c, 0, func(c net.Conn) net.Conn { return c }), "RangeStream"); !errors.Is(err, io.EOF) {
		t.Fatal(err)
	}
	base := anonymous(t, c.Members[0].Process)
	inPieces := slowReaders(ctx, c, readers, "RangeStream", base+8*size)
	if inPieces.peak > base+512<<20 {
		t.Errorf("RangeStream to %d slow readers took %d MB above the %d MB before", readers, (inPieces.peak-base)>>20, base>>20)
	}
	one := largestAnswer(ctx, c, base+4*size)
	if allowed := size + size/5; size >= 1<<30 && one > base+allowed {
		t.Errorf("one answer of %d MB took %d MB above the %d MB before", size>>20, (one-base)>>20, base>>20)
	}
	whole := slowReaders(ctx, c, readers, "Range", base+2048<<20+8*size) // the machine's other guests
	if budget := int64(512<<20) + max(size-256<<20, 0); whole.peak > base+budget {
		t.Errorf("Range to %d slow readers took %d MB above the %d MB before", readers, (whole.peak-base)>>20, base>>20)
	}
	response := size + size/100 // with keys and revisions
	if held, budget := max(whole.held, inPieces.held), 256<<20+response; held > budget {
		t.Errorf("responses held %d MB, want at most %d MB", held>>20, budget>>20)
	}
	if cut := c.Metric(0, "holdfast_answers_cut_total"); sample.Full() && cut == 0 {
		t.Error("no slow response was cut, although other clients waited")
	}
	above := func(r slowReading) int64 { return (r.peak - base) >> 20 }
	t.Logf("%d readers of 1 kB/s ask for %d MB each, base %d MB. RangeStream: memory %d MB above it, other clients' read and write at most %v, %d readers refused. Range: %d MB, %v, %d; one that reads as fast as it can: %d MB",
		readers, size>>20, base>>20, above(inPieces), inPieces.others.Round(time.Millisecond), inPieces.refused, above(whole), whole.others.Round(time.Millisecond), whole.refused, (one-base)>>20)
	record.Figure(t, "slow-readers", "With %d readers of %s MB lists, memory grew by %d MB (%d MB with `RangeStream`). Other clients waited at most %s.",
		readers, fixture.Thousands(int(size>>20)), above(whole), above(inPieces), fixture.Rounded(max(whole.others, inPieces.others)))
}

// largestAnswer asks for the whole list with one Range, reads it as fast as it can, and returns the peak of the member's memory.
func largestAnswer(ctx context.Context, c *fixture.TestCluster, limit int64) (peak int64) {
	c.T.Helper()
	conn := rawConn(c, 0, func(c net.Conn) net.Conn { return c })
	ended := make(chan error, 1)
	go func() {
		_, err := listOf(ctx, conn, "Range")
		ended <- err
	}()
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for {
		if peak = max(peak, anonymous(c.T, c.Members[0].Process)); peak > limit {
			c.T.Fatalf("stopped at %d MB", peak>>20)
		}
		select {
		case err := <-ended:
			if !errors.Is(err, io.EOF) {
				c.T.Errorf("the whole list: %v", err)
			}
			return peak
		case <-tick.C:
		}
	}
}

// slowReading is what slow readers did to a member and to others.
type slowReading struct {
	peak    int64         // bytes of the member's memory
	held    int64         // the most bytes that responses held
	others  time.Duration // the longest read and write of another client
	refused int64         // readers whose answer ended early
}

// slowReaders lets readers ask the first member for the whole list with a call of KV and read a kilobyte a second for a while,
// or until the member's memory passes limit.
func slowReaders(ctx context.Context, c *fixture.TestCluster, readers int, call string, limit int64) slowReading {
	t := c.T
	t.Helper()
	asking, stop := context.WithCancel(ctx)
	var work sync.WaitGroup
	defer work.Wait()
	defer stop()
	var refused atomic.Int64
	for range readers {
		slow := new(atomic.Bool)
		conn := rawConn(c, 0, func(c net.Conn) net.Conn { return slowly{c, slow} })
		var n int
		testkit.Check(t, conn.Invoke(ctx, "/etcdserverpb.KV/Range", &pb.RangeRequest{Key: []byte("list/00000001")}, &n)) // connected
		slow.Store(true)
		work.Go(func() {
			n, err := listOf(asking, conn, call)
			if asking.Err() == nil {
				refused.Add(1)
				t.Logf("a slow reader of %s was answered %v after %d bytes", call, err, n)
			}
		})
	}
	r := slowReading{peak: anonymous(t, c.Members[0].Process)}
	other := c.Dial(0)
	for end := time.Now().Add(sample.Pick(3*time.Second, time.Minute)); time.Now().Before(end); {
		begin := time.Now()
		asked, done := context.WithTimeout(ctx, 20*time.Second)
		_, err := other.Get(asked, "list/00000001")
		if err == nil {
			_, err = other.Put(asked, "other", "x")
		}
		done()
		if err != nil {
			t.Errorf("%s: another client: %v", call, err)
			break
		}
		r.others = max(r.others, time.Since(begin))
		r.held = max(r.held, int64(c.Metric(0, "holdfast_answers_bytes")))
		if r.peak = max(r.peak, anonymous(t, c.Members[0].Process)); r.peak > limit {
			t.Errorf("%s: stopped at %d MB", call, r.peak>>20)
			break
		}
		<-time.After(20 * time.Millisecond)
	}
	r.refused = refused.Load()
	return r
}

// listOf asks for the whole list, by a call of KV with one answer or with many, and returns the bytes that came.
func listOf(ctx context.Context, conn *grpc.ClientConn, call string) (sum int, err error) {
	stream, err := conn.NewStream(ctx, &grpc.StreamDesc{StreamName: call, ServerStreams: true}, "/etcdserverpb.KV/"+call)
	if err != nil {
		return 0, err
	}
	if err := stream.SendMsg(&pb.RangeRequest{Key: []byte("list/"), RangeEnd: []byte("list0")}); err != nil {
		return 0, err
	}
	if err := stream.CloseSend(); err != nil {
		return 0, err
	}
	for {
		var n int
		if err := stream.RecvMsg(&n); err != nil {
			return sum, err
		}
		sum += n
	}
}

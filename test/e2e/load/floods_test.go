package load

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/net/http2"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/record"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// floodLatency is the p99 latency that a flood may cause for established clients.
const floodLatency = 500 * time.Millisecond

// flood is one way to overload a server: n clients do it at the same time until ctx ends.
type flood struct {
	name string
	n    int
	one  func(ctx context.Context, address string, conf *tls.Config)
}

// stay keeps a connection open until ctx ends or the server has had enough.
func stay(ctx context.Context, conn net.Conn) {
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	defer stop()
	io.Copy(io.Discard, conn)
	conn.Close()
}

func dialRaw(ctx context.Context, address string) (net.Conn, error) {
	d := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, byte(2+time.Now().UnixNano()%200))}} // more ports than one address has
	return d.DialContext(ctx, "tcp", address)
}

// dialH2 opens an HTTP/2 connection with a good certificate and says hello.
func dialH2(ctx context.Context, address string, conf *tls.Config, settings ...http2.Setting) (net.Conn, *http2.Framer, error) {
	raw, err := dialRaw(ctx, address)
	if err != nil {
		return nil, nil, err
	}
	conf = conf.Clone()
	conf.NextProtos, conf.ServerName = []string{"h2"}, "localhost"
	conn := tls.Client(raw, conf)
	if err := conn.HandshakeContext(ctx); err != nil {
		raw.Close()
		return nil, nil, err
	}
	if _, err := io.WriteString(conn, http2.ClientPreface); err != nil {
		raw.Close()
		return nil, nil, err
	}
	f := http2.NewFramer(conn, conn)
	return conn, f, f.WriteSettings(settings...)
}

func floods() []flood {
	listAll := []byte{0, 0, 0, 0, 6, 0x0a, 1, 0, 0x12, 1, 0} // Range of everything
	return []flood{
		{"half-open handshakes", sample.Pick(500, 20_000), func(ctx context.Context, address string, _ *tls.Config) {
			if conn, err := dialRaw(ctx, address); err == nil {
				stay(ctx, conn)
			}
		}},
		{"handshakes that stop after the first bytes", sample.Pick(200, 5000), func(ctx context.Context, address string, _ *tls.Config) {
			conn, err := dialRaw(ctx, address)
			if err != nil {
				return
			}
			conn.Write([]byte{0x16, 3, 1, 0x02, 0x00, 1, 0, 1, 0xfc, 3, 3}) // the server may be gone
			stay(ctx, conn)
		}},
		{"slow headers", sample.Pick(100, 2000), func(ctx context.Context, address string, conf *tls.Config) {
			raw, err := dialRaw(ctx, address)
			if err != nil {
				return
			}
			defer raw.Close()
			conf = conf.Clone()
			conf.NextProtos, conf.ServerName = []string{"http/1.1"}, "localhost"
			conn := tls.Client(raw, conf)
			if conn.HandshakeContext(ctx) != nil {
				return
			}
			for _, b := range []byte("POST /v3/kv/range HTTP/1.1\r\nHost: localhost\r\nX-Slow: " + strings.Repeat("s", 1000)) {
				if _, err := conn.Write([]byte{b}); err != nil {
					return
				}
				select {
				case <-ctx.Done():
					return
				case <-time.After(time.Second):
				}
			}
		}},
		{"rapid resets", sample.Pick(4, 50), func(ctx context.Context, address string, conf *tls.Config) {
			conn, f, err := dialH2(ctx, address, conf)
			if err != nil {
				return
			}
			go stay(ctx, conn)
			for stream := uint32(1); ctx.Err() == nil && stream < 1<<30; stream += 2 {
				if fixture.SendCall(f, stream, "/etcdserverpb.KV/Range", false) != nil || f.WriteRSTStream(stream, http2.ErrCodeCancel) != nil {
					return
				}
			}
		}},
		{"pings", sample.Pick(4, 50), func(ctx context.Context, address string, conf *tls.Config) {
			conn, f, err := dialH2(ctx, address, conf)
			if err != nil {
				return
			}
			go stay(ctx, conn)
			for ctx.Err() == nil {
				if f.WritePing(false, [8]byte{1}) != nil {
					return
				}
			}
		}},
		{"windows of one byte", sample.Pick(20, 500), func(ctx context.Context, address string, conf *tls.Config) {
			conn, f, err := dialH2(ctx, address, conf, http2.Setting{ID: http2.SettingInitialWindowSize, Val: 1})
			if err != nil {
				return
			}
			go stay(ctx, conn)
			for stream := uint32(1); stream < 200; stream += 2 {
				if fixture.SendCall(f, stream, "/etcdserverpb.KV/Range", false) != nil || f.WriteData(stream, true, listAll) != nil {
					return
				}
			}
			<-ctx.Done()
		}},
	}
}

// TestConnectionFloodsUseBoundedMemory: clients that open connections or streams and then send nothing must not use unlimited memory or descriptors, or block
// other clients.
func TestConnectionFloodsUseBoundedMemory(t *testing.T) {
	var limit syscall.Rlimit
	testkit.Check(t, syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit))
	limit.Cur = limit.Max
	testkit.Check(t, syscall.Setrlimit(syscall.RLIMIT_NOFILE, &limit))
	var total floodResults
	for _, f := range floods() {
		f.n = min(f.n, int(limit.Cur)-1000) // this process has other files
		t.Run(strings.ReplaceAll(f.name, " ", "-"), func(t *testing.T) { runFlood(t, f, &total) })
	}
	record.Target(t, "connection-floods", total.memory <= 320<<20 && total.failed == 0 && total.recovery <= 45*time.Second,
		"In %d kinds of flood, memory grew by at most %d MB, and %d legitimate requests failed. The member recovered within %s.",
		len(total.latencies), total.memory>>20, total.failed, fixture.Rounded(total.recovery))
	record.Target(t, "flood-latency", !total.slowed, "The p99 latency was %s. Without a flood, it was at most %s.", strings.Join(total.latencies, ", "), fixture.Rounded(total.quiet))
}

// floodResults holds the worst results of all floods.
type floodResults struct {
	memory          int64
	failed          int
	recovery, quiet time.Duration
	latencies       []string
	slowed          bool // a flood has raised the p99 latency above floodLatency
}

func runFlood(t *testing.T, f flood, total *floodResults) {
	s := fixture.WithClients(t, clustertest.Start(t, clustertest.Server, 1))
	conf, _ := s.Issue("client", "flood")
	admin := startQuietClient(s, quietOptions{Read: true}) // a member would delay the refusals of a client without permissions
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
	defer cancel()
	measure := func(d time.Duration) (p99 time.Duration, failed int) {
		m := admin.measureFor(d)
		return m.P99(), m.Failed
	}
	quiet, _ := measure(sample.Pick(time.Second, 5*time.Second))
	base, descriptors := anonymous(t, s.Members[0].Process), openFiles(t, s.Members[0].Process)

	flooding, stop := context.WithCancel(ctx)
	var work sync.WaitGroup
	var running atomic.Int64
	for range f.n {
		work.Go(func() {
			running.Add(1)
			defer running.Add(-1)
			for flooding.Err() == nil { // whoever is thrown out comes again
				f.one(flooding, s.Members[0].Address(clustertest.Client), conf)
				select {
				case <-flooding.Done():
				case <-time.After(100 * time.Millisecond):
				}
			}
		})
	}
	var peak int64
	var files int
	sampled := make(chan struct{})
	go func() {
		defer close(sampled)
		for flooding.Err() == nil {
			peak, files = max(peak, anonymous(t, s.Members[0].Process)), max(files, openFiles(t, s.Members[0].Process))
			<-time.After(50 * time.Millisecond)
		}
	}()
	loud, failed := measure(sample.Pick(3*time.Second, 30*time.Second))
	stop()
	work.Wait()
	<-sampled
	begin := time.Now()
	recovered := time.Duration(-1)
	for time.Since(begin) < time.Minute {
		if p99, bad := measure(time.Second); bad == 0 && p99 < 2*quiet+5*time.Millisecond {
			recovered = time.Since(begin)
			break
		}
	}
	if failed > 0 {
		t.Errorf("%d requests of a good client failed", failed)
	}
	if peak-base > 512<<20 {
		t.Errorf("memory grew by %d MB from %d MB, want at most 512 MB", (peak-base)>>20, base>>20)
	}
	if recovered < 0 {
		t.Error("the member did not recover within a minute")
	}
	t.Logf("%d × %s: memory %d MB above %d MB, %d descriptors above %d, a good client's p99 %v (before: %v), %d of its requests failed, recovered after %v",
		f.n, f.name, (peak-base)>>20, base>>20, files-descriptors, descriptors, loud.Round(100*time.Microsecond), quiet.Round(100*time.Microsecond), failed, recovered.Round(100*time.Millisecond))
	total.memory, total.failed = max(total.memory, peak-base), total.failed+failed
	total.recovery, total.quiet = max(total.recovery, recovered), max(total.quiet, quiet)
	total.latencies, total.slowed = append(total.latencies, fixture.Rounded(loud)+" with "+f.name), total.slowed || loud > floodLatency
}

func openFiles(t *testing.T, p *testkit.Process) int {
	names, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", p.Pid()))
	if errors.Is(err, os.ErrNotExist) {
		return 0
	}
	testkit.Check(t, err)
	return len(names)
}

package main

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"sync"
	"time"

	"go.etcd.io/etcd/client/v3"
	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
)

// A chore is a load that a soak adds to those of every run. Chores remove as much as they add, so
// the members have no reason to grow.
type chore struct {
	name  string
	pause time.Duration
	step  func(ctx context.Context, c *client, n int) error

	done, failed int
	lastError    error
}

func (s *soak) newChores() []*chore {
	put := func(size int) func(context.Context, *client, int) error {
		return func(ctx context.Context, c *client, _ int) error { return s.writeValue(ctx, c, size) }
	}
	return []*chore{
		// The values are large, so that the Raft log and the caches are full early.
		{name: "puts of 16 KiB", pause: 140 * time.Millisecond, step: put(16 << 10)},
		{name: "puts of 1 MiB", pause: 8 * time.Second, step: put(1 << 20)},
		{name: "short watches", pause: 3 * time.Second, step: s.watchBriefly},
		{name: "dropped connections", pause: 2 * time.Second, step: s.dropConnection},
	}
}

// load runs the chores until ctx is done, which is the end of a round.
func (s *soak) load(ctx context.Context, work *sync.WaitGroup) {
	for _, chore := range s.chores {
		c := s.l.client()
		work.Go(func() {
			for ; ctx.Err() == nil; wait(ctx, chore.pause) {
				// A pause of a member can be longer: requests that their client has given up are a likely leak.
				call, done := context.WithTimeout(context.WithoutCancel(ctx), 4*time.Second)
				err := chore.step(call, c, chore.done+chore.failed)
				done()
				if err != nil {
					chore.failed++
					chore.lastError = err
					continue
				}
				chore.done++
			}
		})
	}
}

// holdWatchStreams keeps a stream to each member open until ctx is done. Otherwise, what a canceled
// watch leaves in its stream would be cleared away with the stream.
func (s *soak) holdWatchStreams(ctx context.Context, work *sync.WaitGroup) error {
	for _, m := range s.c.all() {
		conn, err := s.c.client(m.slot)
		if err != nil {
			return err
		}
		work.Go(func() {
			for ; ctx.Err() == nil; wait(ctx, time.Second) {
				for range conn.Watch(ctx, "l/", clientv3.WithPrefix()) {
				}
			}
		})
	}
	return nil
}

// watchBriefly starts six watches, which each wait for one event. Every other watch begins in the
// past, and every third does not use the stream of holdWatchStreams.
func (s *soak) watchBriefly(ctx context.Context, c *client, _ int) error {
	conn, err := s.c.client(c.rng.IntN(soakSize))
	if err != nil {
		return err
	}

	errs := make([]error, 6)
	var watches sync.WaitGroup
	for n := range errs {
		options := []clientv3.OpOption{clientv3.WithPrefix(), clientv3.WithPrevKV()}
		if n%2 == 0 {
			options = append(options, clientv3.WithRev(max(1, s.watchedRevision()-30)))
		}
		watch := ctx
		if n%3 == 0 {
			watch = clientv3.WithRequireLeader(ctx)
		}
		watches.Go(func() {
			errs[n] = errors.New("there was no event")
			if r, ok := <-conn.Watch(watch, "r/", options...); ok {
				errs[n] = r.Err()
			}
		})
	}
	watches.Wait()
	return cmp.Or(errs...)
}

// dropConnection opens a connection, gets it into one of the states in which a member waits, and resets it.
func (s *soak) dropConnection(ctx context.Context, c *client, n int) error {
	const watch = `{"create_request":{"key":"aw=="}}`
	port, protocol, say := clustertest.Client, "http/1.1", ""
	switch n % 6 {
	case 0:
		protocol = ""
	case 1:
		protocol, say = "", "\x16\x03\x01\x02\x00\x01" // the beginning of a handshake
	case 2:
		say = "POST /v3/kv/range HTTP/1.1\r\nHost: x\r\nContent-Length: 100\r\n\r\n{"
	case 3:
		say = fmt.Sprintf("POST /v3/watch HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n%s", len(watch), watch)
	case 4:
		port, say = clustertest.ConsulHTTP, "GET /v1/kv/nobody?index=1000000000000&wait=600s HTTP/1.1\r\nHost: x\r\n\r\n"
	case 5:
		protocol, say = "h2", watchStream()
	}

	m := s.c.inSlot(c.rng.IntN(soakSize))
	raw, err := new(net.Dialer).DialContext(ctx, "tcp", m.Address(port))
	if err != nil {
		return err
	}
	defer raw.Close()
	deadline, _ := ctx.Deadline()
	if err := errors.Join(raw.(*net.TCPConn).SetLinger(0), raw.SetDeadline(deadline)); err != nil {
		return err
	}

	conn := raw
	if protocol != "" {
		conf := s.c.tls.Clone()
		conf.ServerName, conf.NextProtos = m.IP, []string{protocol}
		conn = tls.Client(raw, conf)
	}
	_, err = io.WriteString(conn, say)
	wait(ctx, rand.N(200*time.Millisecond))
	return err
}

// watchStream returns the bytes with which a new connection begins a gRPC watch of the key k.
func watchStream() string {
	// Writes to a buffer never fail.
	var headers bytes.Buffer
	encoder := hpack.NewEncoder(&headers)
	for _, h := range [][2]string{
		{":method", "POST"}, {":scheme", "https"}, {":path", "/etcdserverpb.Watch/Watch"}, {":authority", "localhost"},
		{"content-type", "application/grpc"}, {"te", "trailers"},
	} {
		_ = encoder.WriteField(hpack.HeaderField{Name: h[0], Value: h[1]})
	}

	stream := bytes.NewBufferString(http2.ClientPreface)
	f := http2.NewFramer(stream, nil)
	_ = f.WriteSettings()
	_ = f.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: headers.Bytes(), EndHeaders: true})
	_ = f.WriteData(1, false, []byte{0, 0, 0, 0, 5, 0x0a, 3, 0x0a, 1, 'k'})
	return stream.String()
}

package dnsapi

import (
	"bytes"
	"context"
	"errors"
	"net"
	"runtime"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/miekg/dns"
)

// TestMalformedLikeTCP: UDP gives the same bytes as the library's TCP server, for a valid query and
// for every truncation and single-bit change of the query.
func TestMalformedLikeTCP(t *testing.T) {
	t.Parallel()
	o := options(probed())
	s, err := New(o)
	if err != nil {
		t.Fatal(err)
	}
	conn, err := dns.Dial("tcp", stand(t, o))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	valid, err := new(dns.Msg).SetQuestion("web.service.consul.", dns.TypeA).SetEdns0(1232, false).Pack()
	if err != nil {
		t.Fatal(err)
	}
	var packets [][]byte
	for i := range valid {
		packets = append(packets, valid[:i+1])
		for bit := range 8 {
			changed := bytes.Clone(valid)
			changed[i] ^= 1 << bit
			packets = append(packets, changed)
		}
	}
	buf := make([]byte, maxUDP)
	for _, p := range packets {
		got, err := s.respond(t.Context(), p, buf, maxAnswer)
		if ignored := len(p) < headerSize || p[2]&0x80 != 0; err != nil || ignored != (got == nil) {
			t.Fatalf("%x: response %x, error %v", p, got, err)
		} else if ignored {
			continue
		}
		if _, err := conn.Write(p); err != nil {
			t.Fatal(err)
		}
		if want, err := conn.ReadMsgHeader(nil); err != nil || !bytes.Equal(got, want) {
			t.Fatalf("%x: got %x, want %x (%v)", p, got, want, err)
		}
	}
}

// TestSlowQueries: queries that wait do not keep the server from reading more queries.
func TestSlowQueries(t *testing.T) {
	t.Parallel()
	d := &slow{leave: make(chan struct{})}
	address := stand(t, options(d))
	var asking sync.WaitGroup
	d.entered.Add(3 * spareWorkers)
	for range 3 * spareWorkers {
		asking.Go(func() { ask(t, address, "web.service.consul", dns.TypeA, noEDNS) })
	}
	d.entered.Wait()
	close(d.leave)
	asking.Wait()
	if r := ask(t, address, "example.com", dns.TypeA, noEDNS); r.Rcode != dns.RcodeRefused {
		t.Errorf("after the workers have exited: %v", r)
	}
}

// TestWildcardSocket: a response comes from the address that the client has asked.
func TestWildcardSocket(t *testing.T) {
	t.Parallel()
	if runtime.GOOS != "linux" {
		t.Skip("the test needs a second loopback address")
	}
	s, err := New(options(probed()))
	if err != nil {
		t.Fatal(err)
	}
	conn, err := net.ListenUDP("udp", nil)
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- s.serveUDP(t.Context(), conn) }()
	port := strconv.Itoa(conn.LocalAddr().(*net.UDPAddr).Port)
	for _, host := range []string{"127.0.0.1", "127.0.0.2"} { // the first response shows that the socket options are set
		if r := ask(t, net.JoinHostPort(host, port), "web.service.consul", dns.TypeA, noEDNS); len(r.Answer) != 1 {
			t.Errorf("%s: %v", host, r)
		}
	}
	conn.Close()
	if err := <-ended; !errors.Is(err, net.ErrClosed) {
		t.Errorf("after the socket was closed: %v", err)
	}
}

func TestDeadline(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, began := &Server{}, time.Now()
		waited, polled, released := s.limit(t.Context()), s.limit(t.Context()), s.limit(t.Context())
		if polled.Err() != nil || polled.cancel != nil {
			t.Error("the timer was started without a waiter")
		}
		released.release()
		child, cancel := context.WithCancel(waited)
		defer cancel()
		<-child.Done()
		if at, _ := waited.Deadline(); time.Since(began) != queryTime || !at.Equal(time.Now()) {
			t.Errorf("the context ended after %v", time.Since(began))
		}
		if !errors.Is(child.Err(), context.DeadlineExceeded) || !errors.Is(polled.Err(), context.DeadlineExceeded) || released.Err() == nil {
			t.Errorf("the errors are %v, %v and %v", child.Err(), polled.Err(), released.Err())
		}
	})
}

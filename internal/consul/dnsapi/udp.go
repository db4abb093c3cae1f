package dnsapi

import (
	"context"
	"encoding/binary"
	"errors"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/net/ipv4"
	"golang.org/x/net/ipv6"
)

const (
	headerSize   = 12 // size of a DNS header, in bytes
	spareWorkers = 16 // workers that may wait for a query; additional workers exit
)

// udpServer serves one UDP socket. Each worker reads a query and answers it, so a query needs no
// new goroutine, stack or buffer. A worker that takes a query makes sure that another worker is
// reading, because a lookup or a recursor may be slow.
type udpServer struct {
	*Server
	conn     *net.UDPConn
	wildcard bool // the socket has several addresses, so each response must name its source address
	fail     func(error)
	reading  atomic.Int32
	workers  sync.WaitGroup
}

// serveUDP answers queries until ctx is done or the socket fails. It closes the socket after the
// last response.
func (s *Server) serveUDP(ctx context.Context, socket net.PacketConn) error {
	defer socket.Close()
	conn, ok := socket.(*net.UDPConn)
	if !ok {
		return errors.New("the packet socket is not a UDP socket")
	}
	serving, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	u := &udpServer{Server: s, conn: conn, fail: fail, wildcard: conn.LocalAddr().(*net.UDPAddr).IP.IsUnspecified()}
	if u.wildcard { // one of the address families may be unavailable
		err6 := ipv6.NewPacketConn(conn).SetControlMessage(ipv6.FlagDst|ipv6.FlagInterface, true)
		if err := ipv4.NewPacketConn(conn).SetControlMessage(ipv4.FlagDst|ipv4.FlagInterface, true); err != nil && err6 != nil {
			return err
		}
	}
	u.addWorker(serving)
	<-serving.Done()
	_ = conn.SetReadDeadline(time.Unix(1, 0)) // unblocks the workers, and fails only if the socket is closed
	u.workers.Wait()
	if ctx.Err() != nil {
		return nil
	}
	return context.Cause(serving)
}

func (u *udpServer) addWorker(ctx context.Context) {
	u.reading.Add(1)
	u.workers.Go(func() { u.work(ctx) })
}

// work answers queries. The worker counts as reading when it starts.
func (u *udpServer) work(ctx context.Context) {
	in, out := make([]byte, maxUDP), make([]byte, maxUDP)
	for {
		n, from, session, err := u.receive(in)
		if err != nil {
			var transient interface{ Temporary() bool }
			if ctx.Err() == nil && errors.As(err, &transient) && transient.Temporary() {
				continue
			}
			u.fail(err)
			return
		}
		select {
		case u.slots <- struct{}{}:
		default:
			continue
		}
		if u.reading.Add(-1) == 0 {
			u.addWorker(ctx)
		}
		maxSize := maxAnswer
		if from.Addr().Unmap().IsLoopback() {
			maxSize = maxLocal
		}
		response, err := u.respond(ctx, in[:n], out, maxSize)
		switch {
		case response == nil:
		case u.wildcard:
			_, err = dns.WriteToSessionUDP(u.conn, response, session)
		default:
			_, err = u.conn.WriteToUDPAddrPort(response, from)
		}
		<-u.slots
		if err != nil {
			u.o.Log.Debug("failed to send DNS response", "network", "udp", "error", err)
		}
		if !u.resume() {
			return
		}
	}
}

// resume counts a worker as reading again, unless enough workers are reading.
func (u *udpServer) resume() bool {
	if u.reading.Load() >= spareWorkers {
		return false
	}
	u.reading.Add(1)
	return true
}

// receive waits for a packet and copies it to b. Only a wildcard socket returns a session.
func (u *udpServer) receive(b []byte) (n int, from netip.AddrPort, session *dns.SessionUDP, err error) {
	if !u.wildcard {
		n, from, err = u.conn.ReadFromUDPAddrPort(b)
	} else if n, session, err = dns.ReadFromSessionUDP(u.conn, b); err == nil {
		from = session.RemoteAddr().(*net.UDPAddr).AddrPort()
	}
	return n, from, session, err
}

// respond returns the response to a UDP packet, or nil if the packet must be ignored. The response
// uses buf if it fits. Malformed queries get the same responses as from the TCP server.
func (s *Server) respond(ctx context.Context, packet, buf []byte, maxSize int) ([]byte, error) {
	if len(packet) < headerSize {
		return nil, nil
	}
	word := func(i int) uint16 { return binary.BigEndian.Uint16(packet[2*i:]) }
	action := dns.DefaultMsgAcceptFunc(dns.Header{Id: word(0), Bits: word(1), Qdcount: word(2), Ancount: word(3), Nscount: word(4), Arcount: word(5)})
	if action == dns.MsgIgnore {
		return nil, nil
	}
	if action != dns.MsgAccept {
		packet = packet[:headerSize]
	}
	m := new(dns.Msg)
	if err := m.Unpack(packet); err == nil && action == dns.MsgAccept {
		limited := s.limit(ctx)
		defer limited.release()
		return s.reply(limited, m, "udp", maxSize).PackBuffer(buf)
	}
	rejection := dns.Msg{MsgHdr: m.MsgHdr, Question: m.Question}
	rejection.SetRcodeFormatError(m).Zero = false
	if action == dns.MsgRejectNotImplemented {
		rejection.Opcode, rejection.Rcode = m.Opcode, dns.RcodeNotImplemented
	}
	return rejection.PackBuffer(buf)
}

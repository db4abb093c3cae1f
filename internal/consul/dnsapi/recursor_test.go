package dnsapi

import (
	"net"
	"slices"
	"sync"
	"testing"

	"github.com/miekg/dns"
)

// recursorOf runs a recursor on both sockets and returns its address.
func recursorOf(t *testing.T, handle dns.HandlerFunc) string {
	t.Helper()
	udp, tcp := sockets(t)
	var running, started sync.WaitGroup
	t.Cleanup(running.Wait) // after those below
	for _, s := range []*dns.Server{{PacketConn: udp, Handler: handle}, {Listener: tcp, Handler: handle}} {
		started.Add(1)
		s.NotifyStartedFunc = started.Done
		running.Go(func() { s.ActivateAndServe() })
		t.Cleanup(func() { s.Shutdown() })
	}
	started.Wait()
	return udp.LocalAddr().String()
}

// TestRecursors: other domains go to those who know them, ours never.
func TestRecursors(t *testing.T) {
	var asked sync.Map
	recursor := recursorOf(t, func(w dns.ResponseWriter, m *dns.Msg) {
		q := m.Question[0]
		asked.Store(q.Name, true)
		r := new(dns.Msg).SetReply(m)
		r.RecursionAvailable = true
		_, isUDP := w.RemoteAddr().(*net.UDPAddr)
		switch {
		case q.Name == "big.example.com." && isUDP:
			r.Truncated = true
		case q.Name == "lie.example.com.":
			r.Question[0].Name = "other.example.com."
		case q.Name == "none.example.com.":
			r.Rcode = dns.RcodeNameError
		case q.Name == "9.9.9.9.in-addr.arpa.":
			r.Answer = []dns.RR{&dns.PTR{Hdr: header(q.Name, dns.TypePTR, 60), Ptr: "nine.example."}}
		default:
			r.Answer = []dns.RR{&dns.A{Hdr: header(q.Name, dns.TypeA, 60), A: net.IPv4(192, 0, 2, 1)}}
		}
		w.WriteMsg(r)
	})
	o := options(probed())
	dead, deadTCP := sockets(t)
	o.Recursors = []string{dead.LocalAddr().String(), recursor}
	dead.Close() // the first is not there: the second is asked
	deadTCP.Close()
	address := stand(t, o)
	for _, c := range []struct {
		name  string
		qtype uint16
		rcode int
		want  []string
	}{
		{"www.example.com", dns.TypeA, 0, []string{"www.example.com.\t60\tIN\tA\t192.0.2.1"}},
		{"big.example.com", dns.TypeA, 0, []string{"big.example.com.\t60\tIN\tA\t192.0.2.1"}},
		{"none.example.com", dns.TypeA, dns.RcodeNameError, nil},
		{"lie.example.com", dns.TypeA, dns.RcodeServerFailure, nil},
		{"9.9.9.9.in-addr.arpa", dns.TypePTR, 0, []string{"9.9.9.9.in-addr.arpa.\t60\tIN\tPTR\tnine.example."}},
		{"1.0.0.127.in-addr.arpa", dns.TypePTR, 0, []string{"1.0.0.127.in-addr.arpa.\t0\tIN\tPTR\tdev1.node.dc1.consul."}},
		{"cn.node.consul", dns.TypeA, 0, []string{"cn.node.consul.\t0\tIN\tCNAME\thost.example.com.", "host.example.com.\t60\tIN\tA\t192.0.2.1"}},
		{"nope.service.consul", dns.TypeA, dns.RcodeNameError, nil},
	} {
		r := ask(t, address, c.name, c.qtype, edns)
		if got := lines(r.Answer); r.Rcode != c.rcode || !slices.Equal(got, c.want) || !r.RecursionAvailable {
			t.Errorf("%s: %v", c.name, r)
		}
	}
	if _, ours := asked.Load("nope.service.consul."); ours {
		t.Error("a name of ours went to a recursor")
	}
}

// TestRecursorsHearFlags: what an asker says of DNSSEC and of its network reaches the recursor, and the answer to it comes
// back; a cookie, which is between two neighbors, does not.
func TestRecursorsHearFlags(t *testing.T) {
	heard := make(chan *dns.Msg, 1)
	o := options(probed())
	o.Recursors = []string{recursorOf(t, func(w dns.ResponseWriter, m *dns.Msg) {
		heard <- m
		r := new(dns.Msg).SetReply(m)
		r.AuthenticatedData = true
		r.Answer = []dns.RR{&dns.A{Hdr: header(m.Question[0].Name, dns.TypeA, 60), A: net.IPv4(192, 0, 2, 1)}}
		r.SetEdns0(1232, true)
		r.IsEdns0().Option = []dns.EDNS0{&dns.EDNS0_EDE{InfoCode: dns.ExtendedErrorCodeStaleAnswer}, &dns.EDNS0_COOKIE{Code: dns.EDNS0COOKIE, Cookie: "0011223344556677"}}
		w.WriteMsg(r)
	})}
	address := stand(t, o)
	for _, on := range []bool{true, false} {
		m := new(dns.Msg).SetQuestion("www.example.com.", dns.TypeA)
		m.CheckingDisabled, m.AuthenticatedData, m.RecursionDesired = on, on, on
		m.SetEdns0(1232, on)
		subnet := &dns.EDNS0_SUBNET{Code: dns.EDNS0SUBNET, Family: 1, SourceNetmask: 24, Address: net.IPv4(198, 51, 100, 0)}
		m.IsEdns0().Option = []dns.EDNS0{subnet, &dns.EDNS0_COOKIE{Code: dns.EDNS0COOKIE, Cookie: "0011223344556677"}}
		r := send(t, address, m, edns)
		q := <-heard
		if q.CheckingDisabled != on || q.AuthenticatedData != on || q.RecursionDesired != on || q.IsEdns0() == nil || q.IsEdns0().Do() != on {
			t.Errorf("asked with all flags %v, the recursor heard %v", on, q)
		}
		if got := q.IsEdns0().Option; len(got) != 1 || got[0].String() != subnet.String() {
			t.Errorf("the recursor heard the options %v", got)
		}
		opt := r.IsEdns0()
		if !r.AuthenticatedData || opt == nil || opt.Do() != on || len(opt.Option) != 1 || opt.Option[0].Option() != dns.EDNS0EDE {
			t.Errorf("the answer is %v", r)
		}
	}
	r := send(t, address, new(dns.Msg).SetQuestion("www.example.com.", dns.TypeA), noEDNS)
	if q := <-heard; q.IsEdns0().Do() || r.IsEdns0() != nil || len(r.Answer) != 1 {
		t.Errorf("without EDNS: heard %v, answered %v", q, r)
	}
}

// TestRecursorWithoutEDNS: one that answers EDNS with an error is asked again without, over TCP too.
func TestRecursorWithoutEDNS(t *testing.T) {
	o := options(probed())
	o.Recursors = []string{recursorOf(t, func(w dns.ResponseWriter, m *dns.Msg) {
		r := new(dns.Msg).SetReply(m)
		_, isUDP := w.RemoteAddr().(*net.UDPAddr)
		switch {
		case m.IsEdns0() != nil:
			r.Rcode, r.Question = dns.RcodeFormatError, nil
		case isUDP:
			r.Truncated = true
		default:
			r.Answer = []dns.RR{&dns.A{Hdr: header(m.Question[0].Name, dns.TypeA, 60), A: net.IPv4(192, 0, 2, 1)}}
		}
		w.WriteMsg(r)
	})}
	if r := ask(t, stand(t, o), "www.example.com", dns.TypeA, noEDNS); r.Rcode != dns.RcodeSuccess || len(r.Answer) != 1 {
		t.Errorf("%v", r)
	}
}

// TestRecursorBesideSRV: the addresses of a host name that SRV names come along.
func TestRecursorBesideSRV(t *testing.T) {
	b := probed()
	b.service("n1", "rds", "db.example.com", 3306)
	o := options(b)
	o.Recursors = []string{recursorOf(t, func(w dns.ResponseWriter, m *dns.Msg) {
		r := new(dns.Msg).SetReply(m)
		r.Answer = append(addressRecords("db.example.com.", "a.example.com", dns.TypeA, 60), addressRecords("a.example.com.", "192.0.2.1", dns.TypeA, 60)...)
		w.WriteMsg(r)
	})}
	want := []string{"db.example.com.\t60\tIN\tCNAME\ta.example.com.", "a.example.com.\t60\tIN\tA\t192.0.2.1"}
	for _, h := range []how{noEDNS, tcp} {
		if r := ask(t, stand(t, o), "rds.service.consul", dns.TypeSRV, h); len(r.Answer) != 1 || !slices.Equal(lines(r.Extra), want) {
			t.Errorf("%v", r)
		}
	}
}

// TestNoRecursionAsked: of the names of addresses, who asks without RD wants to know what this server knows.
func TestNoRecursionAsked(t *testing.T) {
	o := options(probed())
	o.Recursors = []string{recursorOf(t, func(_ dns.ResponseWriter, m *dns.Msg) { t.Errorf("a recursor heard %v", m) })}
	address := stand(t, o)
	for name, want := range map[string]int{"10.in-addr.arpa.": dns.RcodeSuccess, "1.0.20.10.in-addr.arpa.": dns.RcodeSuccess, "9.9.9.10.in-addr.arpa.": dns.RcodeNameError} {
		m := new(dns.Msg).SetQuestion(name, dns.TypeA)
		m.RecursionDesired = false
		if r := send(t, address, m, edns); r.Rcode != want || !r.Authoritative || len(r.Ns) != 1 {
			t.Errorf("%s: %v", name, r)
		}
	}
}

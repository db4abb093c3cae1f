package authn

import (
	"net"
	"syscall"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/base/fdlimit"
	"holdfast.dev/holdfast/internal/security/policy"
)

// numberedConn is a connection that claims to have a certain descriptor.
type numberedConn struct {
	net.Conn
	fd uintptr
}

func (c numberedConn) SyscallConn() (syscall.RawConn, error) { return numberedRaw{fd: c.fd}, nil }

type numberedRaw struct {
	syscall.RawConn
	fd uintptr
}

func (r numberedRaw) Control(f func(uintptr)) error { f(r.fd); return nil }

type numberedListener struct {
	net.Listener
	fd uintptr
}

func (l numberedListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	return numberedConn{c, l.fd}, err
}

func lowLimit() fdlimit.Limit { return 1024 }

func TestConnectionsDoNotKeepReservedDescriptors(t *testing.T) {
	l := newLab(t)
	for _, test := range []struct {
		side             Side
		fd               uintptr
		served, reported bool
	}{
		{ClientSide, 703, true, false},
		{ClientSide, 704, false, true},
		{DiscoverySide, 704, false, true},
		{MetricsSide, 767, true, false},
		{MetricsSide, 768, false, false},
		{PeerSide, 831, true, false},
		{PeerSide, 832, false, false},
	} {
		l.registry = NewRegistry()
		socket, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		s := l.standOn(numberedListener{socket, test.fd}, GateOptions{Side: test.side, Routes: ServeWeb, Plain: true, Open: true, descriptors: lowLimit})
		got := s.get(t, nil, false)
		if reported := l.registry.ShortOfDescriptors(l.clock()); (got.err == nil) != test.served || reported != test.reported {
			t.Errorf("got error %v and reported=%t, want %+v", got.err, reported, test)
		}
		if l.registry.ShortOfDescriptors(l.clock().Add(shortageLasts)) {
			t.Errorf("%+v: the shortage is reported forever", test)
		}
	}
}

func TestShortageAdmitsAdminsAndIgnoresStrangers(t *testing.T) {
	admin := policy.NewHolder("admin", policy.Certificate{}, policy.RoleAdmin, false)
	for i, who := range []policy.Principal{admin, policy.NewPasswordClient(), {}} {
		g := &Gate{options: GateOptions{Side: ClientSide, Registry: NewRegistry(), Now: func() time.Time { return time.Time{} }, descriptors: lowLimit}}
		admitted := g.checkClientShare(&conn{Conn: numberedConn{fd: 704}, live: Live{Principal: who}}, nil) == nil
		if want, reported := i == 0, g.options.Registry.ShortOfDescriptors(time.Time{}); admitted != want || reported != want {
			t.Errorf("%v: admitted=%t and reported=%t, want both %t", who, admitted, reported, want)
		}
	}
}

func TestShortageRefusesTheCallerWithTheMostConnectionsFirst(t *testing.T) {
	r := NewRegistry()
	g := &Gate{options: GateOptions{Side: ClientSide, Registry: r, Now: func() time.Time { return time.Time{} }, descriptors: lowLimit}}
	connect := func(name string, fd uintptr) *conn {
		c := &conn{Conn: numberedConn{fd: fd}, live: Live{Side: ClientSide, Principal: policy.NewHolder(name, policy.Certificate{}, policy.RoleClient, false)}}
		r.add(c)
		return c
	}
	for name, n := range map[string]int{"leaker": 340, "second-leaker": 200, "busy": 100} {
		for range n {
			connect(name, 10)
		}
	}
	for _, test := range []struct {
		name     string
		fd       uintptr
		admitted bool
	}{
		{"leaker", 639, true}, {"leaker", 640, false}, {"second-leaker", 640, false},
		{"busy", 703, true}, {"new", 703, true}, {"new", 704, false},
	} {
		c := connect(test.name, test.fd)
		if err := g.checkClientShare(c, nil); (err == nil) != test.admitted {
			t.Errorf("got %v, want %+v", err, test)
		}
		r.remove(c)
	}
	if c, n := r.MostConnections(); c.String() != "subject leaker" || n != 340 {
		t.Errorf("%v has the most connections (%d), want subject leaker (340)", c, n)
	}
}

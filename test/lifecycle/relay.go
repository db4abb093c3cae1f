package lifecycle

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// port names a listener at which members reach each other.
type port int

const (
	peerPort port = iota
	publicPort
)

func (p port) on(h *host) string {
	if p == peerPort {
		return h.peer
	}
	return h.public
}

// front is a port of an entry in the member list.
type front struct {
	entry string
	port  port
}

// routes says where connections lead.
type routes struct {
	hosts    map[string]*host // by entry
	isolated *host
	pid      int // of isolated
}

func directRoutes(members []*host) routes {
	r := routes{hosts: map[string]*host{}}
	for _, h := range members {
		r.hosts[h.entry] = h
	}
	return r
}

// relays forwards the TCP connections between members. A listed address can lead to any host, as a
// DNS name can, and one process can be cut off in both directions.
type relays struct {
	t         testkit.TB
	addresses map[front]string

	mu     sync.Mutex
	routes routes
	epoch  context.Context // ends the connections when the routes change
	end    context.CancelFunc
}

func newRelays(t testkit.TB) *relays {
	r := &relays{t: t, addresses: map[front]string{}}
	r.epoch, r.end = context.WithCancel(context.Background())
	t.Cleanup(func() { r.end() })
	return r
}

// heal lets each entry lead to its member.
func (r *relays) heal(members []*host) { r.install(directRoutes(members)) }

// isolate is like heal, but cuts off the running process of h.
func (r *relays) isolate(members []*host, h *host) {
	next := directRoutes(members)
	next.isolated, next.pid = h, h.Pid()
	r.install(next)
}

// misroute is like heal, but the entry of h leads to another host.
func (r *relays) misroute(members []*host, h, to *host) {
	next := directRoutes(members)
	next.hosts[h.entry] = to
	r.install(next)
}

// install replaces the routes, and closes all connections.
func (r *relays) install(next routes) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.end()
	r.epoch, r.end = context.WithCancel(context.Background())
	r.routes = next
}

// address returns the address at which the other members reach a port of h. If r is nil, they
// connect directly.
func (r *relays) address(h *host, p port) string {
	if r == nil {
		return p.on(h)
	}
	f := front{h.entry, p}
	if address, ok := r.addresses[f]; ok {
		return address
	}

	l, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", testkit.FreePort(r.t)))
	testkit.Check(r.t, err)
	r.t.Cleanup(func() { l.Close() })
	go func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			go r.forward(c, f)
		}
	}()
	r.addresses[f] = l.Addr().String()
	return r.addresses[f]
}

func (r *relays) forward(in net.Conn, f front) {
	defer in.Close()
	r.mu.Lock()
	routes, epoch := r.routes, r.epoch
	r.mu.Unlock()
	defer context.AfterFunc(epoch, func() { in.Close() })()

	to := routes.hosts[f.entry]
	if to == routes.isolated || routes.pid != 0 && openedBy(routes.pid, in) {
		io.Copy(io.Discard, in)
		return
	}

	out, err := net.Dial("tcp", f.port.on(to))
	if err != nil {
		return
	}
	go func() {
		io.Copy(out, in)
		out.Close()
	}()
	io.Copy(in, out)
}

// openedBy reports whether a process has the other end of c. Without Linux's /proc, it reports
// false, and a partition blocks only one direction.
func openedBy(pid int, c net.Conn) bool {
	table, _ := os.ReadFile("/proc/net/tcp")
	_, row, _ := strings.Cut(string(table), fmt.Sprintf(":%04X 0100007F:%04X 01 ", c.RemoteAddr().(*net.TCPAddr).Port, c.LocalAddr().(*net.TCPAddr).Port))
	row, _, _ = strings.Cut(row, "\n")
	fields := strings.Fields(row)
	files, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid))
	return len(fields) > 5 && slices.ContainsFunc(files, func(file string) bool {
		target, _ := os.Readlink(file)
		return target == "socket:["+fields[5]+"]"
	})
}

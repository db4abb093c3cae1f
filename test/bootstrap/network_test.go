package bootstrap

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
	"testing"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// network relays the TCP connections between members. A listed address can lead to any host, as a
// DNS name can, and one process can be cut off in both directions.
type network struct {
	t      *testing.T
	fronts map[string]string // listed addresses, by name and port

	mu       sync.Mutex
	hosts    map[string]*clustertest.Host // where each name leads
	isolated *clustertest.Host
	pid      int             // of isolated
	epoch    context.Context // ends the connections when a route changes
	end      context.CancelFunc
}

// route points each name at its member, applies change, and closes all connections.
func (n *network) route(members []*clustertest.Host, change func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.end != nil {
		n.end()
	}
	n.epoch, n.end = context.WithCancel(n.t.Context())
	n.hosts, n.isolated, n.pid = map[string]*clustertest.Host{}, nil, 0
	for _, h := range members {
		n.hosts[h.Name] = h
	}
	change()
}

// address returns the address at which the other members reach a port of h.
func (n *network) address(h *clustertest.Host, port clustertest.Port) string {
	if n == nil {
		return h.Address(port)
	}
	key := h.Name + "/" + string(port)
	if n.fronts[key] == "" {
		l, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", testkit.FreePort(n.t)))
		testkit.Check(n.t, err)
		n.t.Cleanup(func() { l.Close() })
		n.fronts[key] = l.Addr().String()
		go func() {
			for c, err := l.Accept(); err == nil; c, err = l.Accept() {
				go n.relay(c, h.Name, port)
			}
		}()
	}
	return n.fronts[key]
}

func (n *network) relay(in net.Conn, name string, port clustertest.Port) {
	defer in.Close()
	n.mu.Lock()
	to, isolated, pid, epoch := n.hosts[name], n.isolated, n.pid, n.epoch
	n.mu.Unlock()
	defer context.AfterFunc(epoch, func() { in.Close() })()
	if to == isolated || pid != 0 && openedBy(pid, in) {
		io.Copy(io.Discard, in)
		return
	}
	out, err := net.Dial("tcp", to.Address(port))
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

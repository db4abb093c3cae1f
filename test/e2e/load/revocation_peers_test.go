package load

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"holdfast.dev/holdfast/internal/consul/agentapi"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// openRPC opens n connections of an agent, spread over the members' peer ports, each with a blocking query.
func openRPC(s *fixture.TestCluster, n int, conf *tls.Config) *fixture.Connections {
	s.T.Helper()
	c := &fixture.Connections{S: s, Conf: conf}
	s.T.Cleanup(c.Close)
	for i := range n {
		blockRPC(c, i%len(s.Members))
	}
	return c
}

// watchedConn tells when the other end has closed a connection that somebody else reads.
type watchedConn struct {
	net.Conn
	cut func()
}

func (w watchedConn) Read(b []byte) (int, error) {
	n, err := w.Conn.Read(b)
	if err != nil && !errors.Is(err, net.ErrClosed) {
		w.cut()
	}
	return n, err
}

// blockRPC adds a connection on which the agents' own client waits for a service that nobody registers. What counts is the end of the
// connection, not that of the query: a member could refuse the query and leave the connection open.
func blockRPC(c *fixture.Connections, member int) {
	t, address := c.S.T, c.S.Members[member].Address(clustertest.Peer)
	h := &fixture.HeldConnection{Kind: "agent RPC", Member: member, End: make(chan struct{})}
	var dialled atomic.Bool
	client := agentapi.NewClient(agentapi.ClientOptions{
		Servers: func() []string { return []string{address} }, Intn: func(int) int { return 0 }, Now: time.Now, After: time.After,
		Dial: func(ctx context.Context, address string) (net.Conn, error) {
			if dialled.Swap(true) { // another one must not stand in for the one that is timed
				return nil, net.ErrClosed
			}
			conn, err := (&tls.Dialer{Config: c.Conf}).DialContext(ctx, "tcp", address)
			if err != nil {
				return nil, err
			}
			return watchedConn{conn, sync.OnceFunc(h.Ended)}, nil
		},
	})
	ctx, cancel := context.WithCancel(context.Background())
	h.Close = func() { cancel(); client.Close() }
	c.All = append(c.All, h)

	who, r := policy.NewSystem("agent"), core.LookupRequest{Query: catalog.Query{Kind: catalog.QueryInstances, Name: "nobody"}}
	first, err := client.Lookup(ctx, who, r)
	testkit.Check(t, err)
	r.MinIndex, r.Wait = first.Index, 10*time.Minute
	c.Work.Go(func() {
		for ; ctx.Err() == nil && h.Live(); fixture.Wait(ctx, 20*time.Millisecond) {
			if _, err := client.Lookup(ctx, who, r); err == nil { // on a busy machine a member can lose its leader for a while, and says so
				t.Error("an agent's blocking query was answered although nothing changed")
			}
		}
	})
}

// revokeMember has one more member join, revokes its certificates, and returns how long after the call the last of its peer connections
// had ended: those that it has dialled, and those that the others have. Then it removes the member.
//
// The member is frozen meanwhile, so it is the others that close the connections, as they must if its host is in foreign hands. They would
// give up a silent peer anyway, but only after ten seconds.
func revokeMember(s *fixture.TestCluster, a *fixture.Revoker, name string) time.Duration {
	t := s.T
	t.Helper()
	guest := s.NewHost(name)
	guest.Launch("--join", strings.TrimSpace(s.Must("token", "create")))
	p := guest.Process
	if !fixture.LogsWithin(p, clustertest.ReadyLine, 5*time.Minute) {
		t.Fatalf("%s did not get ready:\n%s", name, p.Log.Tail())
	}
	var links []string
	testkit.Until(t, name+" has one connection to each member, and one from each", func() bool {
		var to []int
		links = nil
		for inode, c := range socketsOf(s, p) {
			if c.local == guest.Port(clustertest.Peer) {
				links = append(links, inode)
			} else if slices.Contains(s.Ports(clustertest.Peer), c.remote) {
				links, to = append(links, inode), append(to, c.remote)
			}
		}
		slices.Sort(to)
		return slices.Equal(to, slices.Sorted(slices.Values(s.Ports(clustertest.Peer)))) && len(links) == 2*len(s.Members)
	})
	id := regexp.MustCompile(`(\w+), started, ` + name + `,`)
	var listed []string
	testkit.Until(t, name+" is listed", func() bool {
		listed = id.FindStringSubmatch(s.Admin.Retry("ctl", "member", "list"))
		return listed != nil
	})
	open := func() (n int) {
		all := established(s)
		for _, inode := range links {
			if _, ok := all[inode]; ok {
				n++
			}
		}
		return n
	}

	p.Signal(syscall.SIGSTOP)
	// The kernel's table is not read in one piece, and a reading can miss a line. So what is missing has to be missing twice.
	if n := open(); n != len(links) && open() != len(links) {
		t.Fatalf("%d peer connections of %s ended before anything was revoked", len(links)-n, name)
	}
	start := time.Now()
	a.Revoke("member", name)
	var last time.Duration
	for ; ; fixture.Wait(t.Context(), 5*time.Millisecond) {
		n := open()
		if last = time.Since(start); n == 0 && open() == 0 {
			break
		}
		if last > 5*time.Second {
			t.Fatalf("%d peer connections of %s are still open 5 s after its certificates were revoked", n, name)
		}
	}

	p.Kill()
	s.Admin.Retry("ctl", "member", "remove", listed[1])
	testkit.Check(t, os.RemoveAll(guest.Dir))
	return last
}

// tcpPorts are the ports of one end of a connection.
type tcpPorts struct{ local, remote int }

// established returns the TCP connections over IPv4 that neither end has closed, by the inodes of their sockets.
func established(s *fixture.TestCluster) map[string]tcpPorts {
	table, err := os.ReadFile("/proc/net/tcp")
	testkit.Check(s.T, err)
	port := func(address string) int {
		_, hex, _ := strings.Cut(address, ":")
		n, err := strconv.ParseUint(hex, 16, 16)
		testkit.Check(s.T, err)
		return int(n)
	}
	all := map[string]tcpPorts{}
	for line := range strings.Lines(string(table)) {
		if f := strings.Fields(line); len(f) > 9 && f[3] == "01" { // TCP_ESTABLISHED
			all[f[9]] = tcpPorts{port(f[1]), port(f[2])}
		}
	}
	return all
}

// socketsOf returns those of them that a process holds.
func socketsOf(s *fixture.TestCluster, p *testkit.Process) map[string]tcpPorts {
	files, err := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", p.Pid()))
	testkit.Check(s.T, err)
	all, own := established(s), map[string]tcpPorts{}
	for _, file := range files {
		target, _ := os.Readlink(file) // it may have been closed since
		inode := strings.TrimSuffix(strings.TrimPrefix(target, "socket:["), "]")
		if c, ok := all[inode]; ok {
			own[inode] = c
		}
	}
	return own
}

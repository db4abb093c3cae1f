// Package clustertest starts clusters for tests: members, agents and standbys, in any mode and of
// any release. It owns their ports, certificates, logs and cleanup, and talks to them only as a
// user can.
//
//	c := clustertest.Start(t, clustertest.Server, 3)
//	c.Put("color", "blue")
//	c.Leader().Kill()
//	c.Settle()
//
// To change a member before it starts, call New, edit its Host, and call Cluster.Start. One goroutine
// at a time may start and stop hosts; requests and commands may run concurrently.
package clustertest

import (
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/testutil/testca"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// Mode is the command that members run.
type Mode string

// The modes of a cluster.
const (
	Server Mode = "server"
	Etcd   Mode = "etcd"
	Consul Mode = "consul"
)

// Cluster is a set of hosts.
type Cluster struct {
	Mode Mode
	Dir  string // the working directory of all commands
	// Members lists the hosts that are expected to be voters. A test that removes a member from the
	// cluster also calls Forget.
	Members []*Host
	Admin   *Host // the host on which Run executes commands; initially the first member

	// CA secures all ports in the mode Etcd, and RPC in the mode Consul. If a test sets it to nil
	// before the members start, they use plaintext. The mode Server has its own CA.
	CA                               *testca.Pair
	ServerCert, PeerCert, ClientCert *testca.Pair
	GossipKey                        string // in the mode Consul; empty disables encryption
	Token                            string // a Consul ACL token or an etcd token, for all requests

	t         testkit.TB
	configure []func(*Host)
	added     int
	clock     *Clock // nil for the real time
}

// Start starts a cluster of n members, and waits until it has settled.
func Start(t testkit.TB, mode Mode, n int, configure ...func(*Host)) *Cluster {
	t.Helper()
	c := New(t, mode, n, configure...)
	c.Start()
	return c
}

// New lays out a cluster of n members, and starts nothing. The functions in configure apply to these
// members and to all later members.
func New(t testkit.TB, mode Mode, n int, configure ...func(*Host)) *Cluster {
	t.Helper()
	c := &Cluster{Mode: mode, Dir: testkit.TempDir(t), t: t, configure: configure}
	if mode != Server {
		c.CA = testca.New(t, "cluster")
		c.ServerCert, c.PeerCert, c.ClientCert = c.CA.Issue("server"), c.CA.Issue("peer"), c.CA.Issue("client")
	}
	if mode == Consul {
		c.GossipKey = base64.StdEncoding.EncodeToString([]byte((rand.Text() + rand.Text())[:32]))
	}
	for range n {
		c.NewMember().initial = n
	}
	return c
}

// NewMember lays out another member, and starts nothing.
func (c *Cluster) NewMember() *Host {
	h := c.NewHost(fmt.Sprint("m", c.added))
	c.added++
	if c.Members = append(c.Members, h); c.Admin == nil {
		c.Admin = h
	}
	for _, f := range c.configure {
		f(h)
	}
	return h
}

// Start starts the members that are not running, and waits until the cluster has settled.
func (c *Cluster) Start() {
	c.t.Helper()
	for i, h := range c.Members {
		switch {
		case h.Running():
		case c.Mode != Server || h.Process != nil:
			h.Launch()
		case i == 0:
			h.Start()
		default:
			c.join(h)
		}
	}
	c.Settle()
}

// AddMember adds a member as the mode's runbook does, and waits until the cluster has settled.
func (c *Cluster) AddMember() *Host {
	c.t.Helper()
	h := c.NewMember()
	c.join(h)
	c.Settle()
	return h
}

func (c *Cluster) join(h *Host) {
	c.t.Helper()
	switch c.Mode {
	case Server:
		h.Flags = append(h.Flags, "--join", strings.TrimSpace(c.Must("token", "create")))
	case Etcd: // a cluster refuses until its members have been connected for some seconds
		testkit.Eventually(c.t, "the cluster accepts "+h.Name, func() error {
			return c.anyMember().Call(Client, "POST /v3/cluster/member/add", map[string]any{"peerURLs": []string{h.URL(Peer)}}, nil)
		})
	}
	h.Start()
}

// Forget records that h is no longer a member.
func (c *Cluster) Forget(h *Host) {
	c.Members = slices.DeleteFunc(slices.Clone(c.Members), func(m *Host) bool { return m == h })
	if c.Admin == h && len(c.Members) > 0 {
		c.Admin = c.Members[0]
	}
}

// NewAgent lays out a Consul client agent. In the mode Server, it enrolls the agent, and the members
// must listen on the port Gossip.
func (c *Cluster) NewAgent(name string) *Host {
	c.t.Helper()
	h := c.NewHost(name)
	if h.role = agent; c.Mode == Server {
		c.Admin.Retry("consul", "enroll", name, "-out", h.Path("identity")) // the member may not gossip yet
	}
	return h
}

// NewStandby lays out a standby, and issues its certificate.
func (c *Cluster) NewStandby(name string) *Host {
	c.t.Helper()
	h := c.NewHost(name)
	h.role = standby
	c.Must("cert", "issue", "admin", "--name", name, "--out", h.Path("identity")) // every release has this role
	return h
}

// Running returns the members that are running.
func (c *Cluster) Running() []*Host {
	return slices.DeleteFunc(slices.Clone(c.Members), func(h *Host) bool { return !h.Running() })
}

func (c *Cluster) anyMember() *Host {
	c.t.Helper()
	running := c.Running()
	if len(running) == 0 {
		c.t.Fatalf("no member is running")
	}
	return running[0]
}

// Endpoints returns the client URLs of all members.
func (c *Cluster) Endpoints() (urls []string) {
	for _, h := range c.Members {
		urls = append(urls, h.URL(Client))
	}
	return urls
}

// Path returns a path below Dir.
func (c *Cluster) Path(names ...string) string { return filepath.Join(c.Dir, filepath.Join(names...)) }

// Run calls Host.Run on Admin.
func (c *Cluster) Run(args ...string) (string, error) { return c.Admin.Run(args...) }

// Must calls Host.Must on Admin.
func (c *Cluster) Must(args ...string) string {
	c.t.Helper()
	return c.Admin.Must(args...)
}

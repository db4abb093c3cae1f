package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/lab/powerfs"
)

// diskSize is what each member's disk holds: more than twice the reserve below which Holdfast raises its alarm.
const diskSize = 4 << 30

// member is one server with the slot (namespace, address, disk) that it lives in. The user's home is not on that disk.
type member struct {
	*clustertest.Host
	slot     int
	disk     *powerfs.Disk
	log      string    // file
	clock    string    // file by which its wall clock is stepped
	id       uint64    // in the cluster; 0 until it was ready once
	wanted   bool      // the supervisor starts it again if it ends
	excused  time.Time // until then it may end by itself: something was done to it that may make it
	starting time.Time
}

// server is a kind of server that the laboratory can run.
type server interface {
	// layOut returns a cluster without members, which applies configure to each new member.
	layOut(t testkit.TB, n *network, configure func(*clustertest.Host)) *clustertest.Cluster
	// binaryFor returns the binary of a member that is added to members.
	binaryFor(members []*member) string
	// found starts the first members as one cluster and makes the clients' certificate.
	found(ctx context.Context, c *cluster) error
	// add lets a new member join; when it returns, the member votes.
	add(ctx context.Context, c *cluster, m *member) error
	// issue returns a new client certificate with all permissions.
	issue(ctx context.Context, c *cluster, name string) (identity, error)
}

// identity names the files of a client certificate.
type identity struct{ CA, Cert, Key string }

// cluster is the members, their network, and what is known of them.
type cluster struct {
	dir     string
	scope   *testkit.Scope
	hosts   *clustertest.Cluster // mu guards its Members
	net     *network
	kind    server
	fell    func(m *member, exit error, excused bool) // is told of each member that ended by itself
	started int                                       // members ever made
	admin   atomic.Pointer[adminIdentity]             // of the laboratory's clients and commands under `holdfast server`

	mu      sync.Mutex
	members []*member
	tls     *tls.Config
	clients map[int]*clientv3.Client // by slot, of the laboratory itself
}

// newCluster lays out a cluster. plant names the bug that a laboratory build is to have.
func newCluster(scope *testkit.Scope, dir string, size int, kind server, n *network, plant string) (*cluster, error) {
	c := &cluster{dir: dir, scope: scope, net: n, kind: kind, clients: map[int]*clientv3.Client{}}
	if err := scope.Try(func() {
		c.hosts = kind.layOut(scope, n, func(h *clustertest.Host) {
			// Each member has its own address, so all use the default ports.
			for port, number := range map[clustertest.Port]int{clustertest.Public: 2378, clustertest.Client: 2379, clustertest.Peer: 2380, clustertest.ConsulHTTP: 8500} {
				h.SetPort(port, number)
			}
			if plant != "" {
				h.Env = []string{"HOLDFAST_LAB_PLANT=" + plant}
			}
		})
		c.hosts.Dir = dir // the only directory that a member from the image can see
	}); err != nil {
		return c, err
	}
	for i := range size {
		if _, err := c.make(i); err != nil {
			return c, err
		}
	}
	return c, nil
}

// make lays out a new member in a slot, with an empty disk.
func (c *cluster) make(slot int) (*member, error) {
	c.mu.Lock()
	c.started++
	m, name := &member{slot: slot}, fmt.Sprint("m", c.started)
	err := c.scope.Try(func() { m.Host = c.hosts.NewMember() })
	c.mu.Unlock()
	if err != nil {
		return nil, err
	}
	m.Name, m.IP, m.Dir = name, c.net.address(slot), filepath.Join(c.dir, name)
	m.Binary = c.kind.binaryFor(c.all())
	m.DataDir, m.log, m.clock = m.Path("disk", "data"), m.Dir+".log", m.Path("clock")
	m.Env = append(m.Env, "HOLDFAST_LAB_CLOCK="+m.clock)
	if c.hosts.Mode == clustertest.Server {
		clustertest.Listen(clustertest.ConsulHTTP)(m.Host)
	}
	if err := errors.Join(os.MkdirAll(m.Path("disk"), 0o700), os.MkdirAll(m.Path("home"), 0o700), m.step(0)); err != nil {
		return nil, err
	}
	if m.disk, err = powerfs.New(m.Path("disk"), diskSize); err != nil {
		return nil, err
	}
	c.mu.Lock()
	c.members = append(c.members, m)
	c.mu.Unlock()
	return m, nil
}

// writeWhole replaces a file at once.
func writeWhole(name, text string) error {
	if err := os.WriteFile(name+".new", []byte(text), 0o600); err != nil {
		return err
	}
	return os.Rename(name+".new", name)
}

func (c *cluster) all() []*member { c.mu.Lock(); defer c.mu.Unlock(); return slices.Clone(c.members) }

// inSlot returns the member in a slot, or nil.
func (c *cluster) inSlot(slot int) *member {
	for _, m := range c.all() {
		if m.slot == slot {
			return m
		}
	}
	return nil
}

func (c *cluster) endpoints() (all []string) {
	for _, m := range c.all() {
		all = append(all, m.URL(clustertest.Client))
	}
	return all
}

// up starts a member in its namespace, and appends its output to its log file.
func (c *cluster) up(m *member) error {
	log, err := os.OpenFile(m.log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	return c.scope.Try(func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		cmd := m.Command(m.Args()...)
		cmd.Stdout, cmd.Stderr = log, log
		m.Process = testkit.SpawnFrom(c.scope, cmd, func() error { return enter(c.net.namespace(m.slot)) })
		m.wanted, m.starting = true, time.Now()
	})
}

// down kills a member, and the supervisor leaves it alone until it is up again.
func (c *cluster) down(m *member) {
	c.mu.Lock()
	m.wanted = false
	p := m.Process
	c.mu.Unlock()
	p.Kill()
}

// excuse allows a member to end by itself for some time.
func (c *cluster) excuse(m *member, d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if until := time.Now().Add(d); until.After(m.excused) {
		m.excused = until
	}
}

// supervise restarts members that have ended by themselves, like an init system, until ctx is done.
func (c *cluster) supervise(ctx context.Context) {
	for ; ctx.Err() == nil; wait(ctx, 200*time.Millisecond) {
		for _, m := range c.all() {
			c.mu.Lock()
			fell := m.wanted && m.Process != nil && !m.Running()
			p := m.Process
			excused := time.Now().Before(m.excused)
			again := time.Since(m.starting) > time.Second
			c.mu.Unlock()
			if !fell || !again {
				continue
			}
			c.fell(m, p.Wait(), excused)
			if err := c.up(m); err != nil {
				fmt.Fprintln(os.Stderr, "lab:", err)
			}
		}
	}
}

// client returns the laboratory's own client of a slot. It does not ask twice.
func (c *cluster) client(slot int) (*clientv3.Client, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if cl := c.clients[slot]; cl != nil {
		return cl, nil
	}
	cl, err := dial("https://"+c.net.address(slot)+":2379", c.tls)
	if err == nil {
		c.clients[slot] = cl
	}
	return cl, err
}

// status asks a member how it is.
func (c *cluster) status(ctx context.Context, m *member, limit time.Duration) (*clientv3.StatusResponse, error) {
	cl, err := c.client(m.slot)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	return cl.Status(ctx, m.URL(clustertest.Client))
}

// leader returns the member that leads, as those members say that know of the latest term; nil if nobody does.
func (c *cluster) leader(ctx context.Context) *member {
	members := c.all()
	type answer struct{ id, leader, term uint64 }
	answers := make([]answer, len(members))
	var asked sync.WaitGroup
	for i, m := range members {
		asked.Go(func() {
			if s, err := c.status(ctx, m, 500*time.Millisecond); err == nil {
				answers[i] = answer{s.Header.MemberId, s.Leader, s.RaftTerm}
				c.mu.Lock()
				m.id = s.Header.MemberId
				c.mu.Unlock()
			}
		})
	}
	asked.Wait()
	best := slices.MaxFunc(answers, func(a, b answer) int { return int(int64(a.term) - int64(b.term)) })
	for _, m := range members {
		if best.leader != 0 && m.id == best.leader {
			return m
		}
	}
	return nil
}

// ready waits until a member answers a linearizable read.
func (c *cluster) ready(ctx context.Context, m *member, limit time.Duration) error {
	cl, err := c.client(m.slot)
	if err != nil {
		return err
	}
	if err := testkit.Poll(ctx, limit, func() error {
		call, done := context.WithTimeout(ctx, 3*time.Second)
		defer done()
		if _, err := cl.Get(call, "ready"); err != nil {
			return err
		}
		s, err := c.status(ctx, m, 3*time.Second)
		if err == nil {
			c.mu.Lock()
			m.id = s.Header.MemberId
			c.mu.Unlock()
		}
		return err
	}); err != nil {
		return fmt.Errorf("%s does not answer: %w\n%s", m.Name, err, tail(m.log))
	}
	return nil
}

// list returns the first member that answers, and its member list. It
// does not ask except, which may be nil.
func (c *cluster) list(ctx context.Context, except *member) (asked *member, members []*member3, err error) {
	err = errors.New("there is no member to ask")
	for _, m := range c.all() {
		if m == except {
			continue
		}
		var cl *clientv3.Client
		if cl, err = c.client(m.slot); err != nil {
			break
		}
		var list *clientv3.MemberListResponse
		call, done := context.WithTimeout(ctx, 3*time.Second)
		list, err = cl.MemberList(call)
		if done(); err == nil {
			return m, list.Members, nil
		}
	}
	return nil, nil, err
}

// remove takes a member out of the cluster, ends it, and gives its disk up.
func (c *cluster) remove(ctx context.Context, m *member) error {
	c.leave(m, true) // it ends by itself when it hears of it
	var err error
	for _, other := range c.all() {
		if other == m {
			continue
		}
		cl, cerr := c.client(other.slot)
		if cerr != nil {
			return cerr
		}
		if _, err = cl.MemberRemove(ctx, m.id); err == nil {
			break
		}
		if members, lerr := cl.MemberList(ctx); lerr == nil && !slices.ContainsFunc(members.Members, func(x *member3) bool { return x.ID == m.id }) {
			err = nil // an earlier attempt got through
			break
		}
	}
	if err != nil {
		c.leave(m, false)
		return fmt.Errorf("removing %s: %w", m.Name, err)
	}
	return c.discard(m)
}

// leave says whether the supervisor is to leave a member alone.
func (c *cluster) leave(m *member, alone bool) { c.mu.Lock(); m.wanted = !alone; c.mu.Unlock() }

// discard ends a member that does not belong to the cluster, and deletes its disk.
func (c *cluster) discard(m *member) error {
	c.down(m)
	c.mu.Lock()
	c.hosts.Forget(m.Host)
	c.members = slices.DeleteFunc(c.members, func(x *member) bool { return x == m })
	c.mu.Unlock()
	return m.disk.Close()
}

// freeSlot is the slot that no member lives in.
func (c *cluster) freeSlot() int {
	used := map[int]bool{}
	for _, m := range c.all() {
		used[m.slot] = true
	}
	for i := range c.net.slots {
		if !used[i] {
			return i
		}
	}
	return -1
}

// close ends all members and gives their disks up.
func (c *cluster) close() error {
	var err error
	for _, m := range c.all() {
		c.down(m)
	}
	c.mu.Lock()
	for _, cl := range c.clients {
		cl.Close()
	}
	c.mu.Unlock()
	for _, m := range c.all() {
		err = errors.Join(err, m.disk.Close())
	}
	return err
}

// step sets by how much a member's wall clock is off.
func (m *member) step(d time.Duration) error {
	return writeWhole(m.clock, strconv.FormatInt(int64(d), 10))
}

// wait lets a fault last or paces a client. It returns after d or when ctx is done.
func wait(ctx context.Context, d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
	case <-timer.C:
	}
}

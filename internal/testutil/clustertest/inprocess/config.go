package inprocess

import (
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/consul/consulconf"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

const (
	// heartbeat paces promotions. The election timeout keeps its default, so that a busy machine
	// causes no elections. Few starts wait for it: a sole voter campaigns at once, a member that
	// joins finds a leader, and a leader that stops appoints its successor.
	heartbeat = 50 * time.Millisecond
	// segmentBytes is small because every start fills a new log segment with zeros.
	segmentBytes = 256 << 10
	loopback     = "127.0.0.1"
)

// Address returns a loopback address that is reserved until t finishes.
func Address(t testing.TB) string {
	t.Helper()
	return fmt.Sprintf("%s:%d", loopback, testkit.FreePort(t))
}

func newMember(t testing.TB, name string, c *config.Config) *Member {
	t.Helper()
	m := &Member{T: t, Config: c, Env: member.System(nil), Dir: testkit.SocketDir(t), History: testkit.NewLog(t, name), LogLevel: slog.LevelDebug}
	c.Name, c.DataDir, c.Raft.Heartbeat = name, filepath.Join(m.Dir, "data"), userfile.Duration(heartbeat)
	m.Env.FS, m.Env.SegmentBytes = unsyncedFS{m.Env.FS}, segmentBytes
	m.Env.UserConfigDir, m.Env.ServiceSocket, m.Env.TPM = "", "", ""
	m.resetLog()
	return m
}

// NewServer configures a member of `holdfast server`. It turns Raft.StrictReconfig off, because
// that check delays the third member of a cluster by five seconds.
func NewServer(t testing.TB, name string) *Member {
	t.Helper()
	c := config.Server()
	c.Advertise.Host, c.Raft.StrictReconfig = loopback, false
	for _, urls := range []config.URLs{c.Listen.Client, c.Listen.Peer, c.Listen.Public} {
		urls[0].Host = Address(t)
	}
	m := newMember(t, name, c)
	m.Env.UserConfigDir = filepath.Join(m.Dir, "user")
	return m
}

// NewEtcd configures a static cluster of `holdfast etcd` without TLS. Each member advertises the
// URLs that it listens on after the edits.
func NewEtcd(t testing.TB, size int, edits ...func(i int, c *config.Config)) (members []*Member) {
	t.Helper()
	var initial []string
	for i := range size {
		c := config.Etcd()
		members = append(members, newMember(t, fmt.Sprint("m", i), c))
		c.Listen.Client, c.Listen.Peer = config.MustURLs("http://"+Address(t)), config.MustURLs("http://"+Address(t))
		for _, edit := range edits {
			edit(i, c)
		}
		c.Advertise.Client, c.Advertise.Peer = c.Listen.Client, c.Listen.Peer
		for _, u := range c.Advertise.Peer.Strings() {
			initial = append(initial, c.Name+"="+u)
		}
	}
	for _, m := range members {
		m.Config.Bootstrap.InitialCluster = strings.Join(initial, ",")
	}
	return members
}

// NewConsul configures a Consul server that bootstraps a cluster without TLS, and promotes other
// servers without delay.
func NewConsul(t testing.TB, name string) *Member {
	t.Helper()
	c := config.ConsulAgent()
	a := c.Consul
	a.Server, a.Bootstrap, a.Datacenter, a.Domain, a.AllowPlaintext = true, true, "dc1", "consul", true
	a.Bind, a.Host, a.GossipPort, a.RPCPort = loopback, loopback, testkit.FreePort(t), testkit.FreePort(t)
	a.Gossip, a.RPC = fmt.Sprintf("%s:%d", loopback, a.GossipPort), fmt.Sprintf("%s:%d", loopback, a.RPCPort)
	a.HTTP = []string{"http://" + Address(t)}
	a.RetryInterval, a.Autopilot.ServerStabilizationTime = 100*time.Millisecond, 0
	c.Listen.Peer = config.MustURLs("http://" + a.RPC)
	c.Advertise.Host, c.Advertise.Peer = loopback, c.Listen.Peer
	return newMember(t, name, c)
}

// NewConsulHCL configures a Consul agent from hcl, to which it adds a name, a data directory and
// addresses.
func NewConsulHCL(t testing.TB, name, hcl string) *Member {
	t.Helper()
	m := newMember(t, name, config.ConsulAgent())
	m.HCL = fmt.Sprintf("node_name=%q\ndata_dir=%q\nbind_addr=%q\nretry_interval=\"100ms\"\nports { http=%d, serf_lan=%d, server=%d, dns=-1 }\n%s\n",
		name, m.Config.DataDir, loopback, testkit.FreePort(t), testkit.FreePort(t), testkit.FreePort(t), hcl)
	m.parseHCL()
	return m
}

func (m *Member) parseHCL() {
	m.T.Helper()
	parsed, err := consulconf.Parse([]string{"-hcl", m.HCL}, consulconf.System())
	testkit.Check(m.T, err)
	m.Config = parsed.Config
}

// ConsulAddress returns the host and port of a Consul agent's HTTP API.
func (m *Member) ConsulAddress() string {
	for _, u := range m.Config.Consul.HTTP {
		if address, ok := strings.CutPrefix(u, "http://"); ok {
			return address
		}
	}
	return ""
}

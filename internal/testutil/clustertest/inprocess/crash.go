package inprocess

import (
	"context"
	"log/slog"
	"path/filepath"
	"runtime/pprof"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/userfile"
)

// DiskDataDir is the data directory of every member that has a Disk.
const DiskDataDir = "/member-data"

// NewCrashable is like NewEtcd, but gives each member a Disk and a Relay, and tunes it for tests that
// start it thousands of times.
func NewCrashable(t testing.TB, size int) []*Member {
	t.Helper()
	relays := make([]*Relay, size)
	members := NewEtcd(t, size, func(i int, c *config.Config) {
		relays[i] = newRelay(t)
		c.Listen.Peer = config.MustURLs("http://" + relays[i].address()) // NewEtcd advertises it
	})

	for i, m := range members {
		c := m.Config
		c.DataDir, c.Seal.KEK = DiskDataDir, "file:"+filepath.Join(m.Dir, "kek")
		c.Raft.Heartbeat, c.Raft.Election = userfile.Duration(20*time.Millisecond), userfile.Duration(200*time.Millisecond)
		c.Auth.BcryptCost = 4 // at the default cost, hashing a password is most of the work of a start
		m.Relay = relays[i]
		m.useDisk(NewDisk())
	}
	return members
}

// Twin returns a member of the test t that has the configuration and the key of m, and other ports.
// m must be the only member of its cluster. d is usually a clone of its disk.
func (m *Member) Twin(t testing.TB, d *Disk) *Member {
	t.Helper()
	twin := newMember(t, m.Config.Name, config.Etcd())
	*twin.Config = *m.Config
	twin.useDisk(d)
	return twin
}

func (m *Member) useDisk(d *Disk) {
	m.Disk = d
	m.Env.Mounts = nil     // the host does not know the disk
	m.Env.SegmentBytes = 0 // faults must meet the files that a real member writes
	m.LogLevel = slog.LevelInfo
	m.moveListeners()
}

// moveListeners gives a member of `holdfast etcd` new ports. Its peers still reach it through its Relay.
func (m *Member) moveListeners() {
	c, peer := m.Config, Address(m.T)
	c.Listen.Client = config.MustURLs("http://" + Address(m.T))
	c.Listen.Peer = config.MustURLs("http://" + peer)
	c.Advertise.Client = c.Listen.Client
	if m.Relay != nil {
		m.Relay.target.Store(&peer)
	}
	m.abandoned = false
}

// Abandon begins to stop a member of NewCrashable without grace, and returns a channel that is closed
// when it has stopped. A member whose disk has failed may never close its files and ports, so the
// next start uses new ports, and the caller must replace Disk.
func (m *Member) Abandon() <-chan struct{} {
	n, stopped := m.Node, make(chan struct{})
	m.Node, m.abandoned = nil, true
	if n == nil {
		close(stopped)
		return stopped
	}

	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	go func() {
		defer close(stopped)
		_ = n.Stop(ctx) // the caller has injected the reason, or has no use for the member
	}()
	return stopped
}

// Kill is like Abandon, but requires that the member stops.
func (m *Member) Kill() {
	m.T.Helper()
	const limit = 10 * time.Second
	select {
	case <-m.Abandon():
	case <-time.After(limit):
		var stacks strings.Builder
		_ = pprof.Lookup("goroutine").WriteTo(&stacks, 1) // a Builder does not fail
		m.T.Errorf("%s has not stopped after %s:\n%s", m.Config.Name, limit, &stacks)
	}
}

// Discard is like Abandon, and erases the disk once the member has stopped.
func (m *Member) Discard() {
	d, stopped := m.Disk, m.Abandon()
	go func() {
		<-stopped
		d.Erase()
	}()
}

package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// quota is the storage quota of every etcd and Holdfast member. No workload reaches it.
const quota = "17179869184"

// cluster is a running cluster of one kind of server.
type cluster struct{ *clustertest.Cluster }

// start starts a new cluster and waits until all members are ready.
func (b *bench) start(t testkit.TB, server string, members int) *cluster {
	dir, err := os.MkdirTemp(b.work, server+"-")
	testkit.Check(t, err)
	t.Cleanup(func() { testkit.Check(t, os.RemoveAll(dir)) })
	mode, binary := clustertest.Etcd, b.binary
	switch server {
	case etcdPlain, etcdMTLS, etcdSplit:
		binary = b.etcd
	case consul:
		mode, binary = clustertest.Consul, clustertest.Link(t, b.consul, "consul")
	case holdfastAgent:
		mode = clustertest.Consul
	}
	c := &cluster{clustertest.New(t, mode, members, func(h *clustertest.Host) {
		h.Binary, h.DataDir, h.Env = binary, filepath.Join(dir, h.Name), os.Environ() // for settings such as GOGC
	})}
	if c.PeerCert = c.ServerCert; server == etcdPlain || server == floorPlain || mode == clustertest.Consul {
		c.CA, c.GossipKey = nil, ""
	}
	switch server {
	case consul, holdfastAgent:
		c.startAgent()
	case floorPlain, floorMTLS:
		c.startFloor()
	default:
		c.startMembers(server == etcdSplit)
	}
	return c
}

// startMembers starts servers of the etcd API. It does not call Settle, whose requests to the JSON
// gateway would add to the measured memory, and cannot reach a client port that serves only gRPC.
func (c *cluster) startMembers(separateHTTP bool) {
	health := clustertest.Client
	for _, h := range c.Members {
		if separateHTTP {
			health = "http"
			h.Flags = append(h.Flags, "--listen-client-http-urls", h.URL(health))
		}
		h.Launch("--quota-backend-bytes", quota)
	}
	for _, h := range c.Members {
		h.Eventually(h.Name+" is healthy", func() error { return h.Call(health, "GET /health", nil, nil) })
	}
}

// startFloor starts the server with empty handlers.
func (c *cluster) startFloor() {
	h := c.Members[0]
	args := []string{"bench", "floor", "--listen", h.Address(clustertest.Client)}
	if c.CA != nil {
		args = append(args, "--cert", c.ServerCert.CertFile(), "--key", c.ServerCert.KeyFile(), "--client-ca", c.CA.CertFile())
	}
	h.Process = h.Spawn(args...)
	h.Eventually("the server accepts connections", func() error {
		conn, err := net.Dial("tcp", h.Address(clustertest.Client))
		if err != nil {
			return err
		}
		return conn.Close()
	})
}

// credentials returns the TLS flags of a load generator.
func (c *cluster) credentials() []string {
	if c.CA == nil {
		return nil
	}
	return []string{"--cacert", c.CA.CertFile(), "--cert", c.ClientCert.CertFile(), "--key", c.ClientCert.KeyFile()}
}

// memory returns the largest value of a field of /proc/PID/status among the members, in MiB.
func (c *cluster) memory(name string) (most float64, err error) {
	for _, m := range c.Members {
		var kib float64
		if _, err := fmt.Sscanf(field(read(fmt.Sprintf("/proc/%d/status", m.Pid())), name), "%g kB", &kib); err != nil {
			return 0, fmt.Errorf("cannot read %s of process %d: %w", name, m.Pid(), err)
		}
		most = max(most, kib/1024)
	}
	return most, nil
}

// threadTimes returns the CPU time of each thread of the members. The scheduler counts nanoseconds,
// whereas the 10 ms ticks of /proc/PID/stat are too coarse for an idle member.
func (c *cluster) threadTimes() (map[string]time.Duration, error) {
	times := map[string]time.Duration{}
	for _, m := range c.Members {
		names, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", m.Pid()))
		before := len(times)
		for _, name := range names {
			var ns int64
			if _, err := fmt.Sscan(read(name), &ns); err == nil { // the thread may have exited
				times[name] = time.Duration(ns)
			}
		}
		if len(times) == before {
			return nil, fmt.Errorf("cannot read the scheduler statistics of process %d", m.Pid())
		}
	}
	return times, nil
}

// cpuDuring returns the CPU time that the members use while do runs.
func (c *cluster) cpuDuring(do func() error) (used time.Duration, err error) {
	before, err := c.threadTimes()
	if err != nil {
		return 0, err
	}
	if err := do(); err != nil {
		return 0, err
	}
	after, err := c.threadTimes()
	for name, t := range after {
		used += t - before[name]
	}
	return used, err
}

// cpuOver returns the CPU time that the members use in the next d.
func (c *cluster) cpuOver(ctx context.Context, d time.Duration) (time.Duration, error) {
	return c.cpuDuring(func() error {
		pause(ctx, d)
		return ctx.Err()
	})
}

// drain waits until the members have finished their background work, and returns its CPU time.
func (c *cluster) drain(ctx context.Context) (total time.Duration, err error) {
	const window = 200 * time.Millisecond
	for range time.Minute / window {
		used, err := c.cpuOver(ctx, window)
		if total += used; err != nil || used < window/20 {
			return total, err
		}
	}
	return 0, errors.New("the members were still busy one minute after the load")
}

// pause waits and reports whether ctx is still active.
func pause(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-t.C:
		return true
	}
}

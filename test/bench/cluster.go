package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// quota is the storage quota of every etcd and Holdfast member. No workload reaches it.
const quota = "17179869184"

// cluster is a cluster of one kind of server.
type cluster struct {
	*clustertest.Cluster
	t      *testkit.Scope
	server string
	seeded bool
}

// layOut lays out a cluster for a workload, and starts nothing.
func (b *bench) layOut(t testkit.TB, server string, w workload) *clustertest.Cluster {
	dir, err := os.MkdirTemp(b.work, server+"-")
	testkit.Check(t, err)
	t.Cleanup(func() { testkit.Check(t, os.RemoveAll(dir)) })
	mode, binary := clustertest.Etcd, b.binary
	if w.rival == consul {
		mode = clustertest.Consul
	}
	switch server {
	case etcdPlain, etcdMTLS:
		binary = b.etcd
	case consul:
		binary = clustertest.Link(t, consulProgram(), "consul")
	case baseline:
		binary = b.baseline
	case floor:
		binary = clustertest.Build(t, "floor", "test", "./floor")
	}
	c := clustertest.New(t, mode, max(w.members, 1), func(h *clustertest.Host) {
		h.Binary, h.DataDir, h.Env = binary, filepath.Join(dir, h.Name), os.Environ() // for settings such as GOGC
		if mode == clustertest.Etcd {
			h.Flags = []string{"--quota-backend-bytes", quota}
		}
	})
	if c.PeerCert = c.ServerCert; server == etcdPlain || mode == clustertest.Consul && !w.overload {
		c.CA, c.GossipKey = nil, ""
	}
	for _, h := range c.Members {
		switch {
		case !w.overload:
		case mode == clustertest.Consul: // the whole fleet has one address
			h.Config = object{"performance": object{"raft_multiplier": 1}, "limits": object{"http_max_conns_per_client": 100_000}}
		case server == etcdMTLS:
			h.Flags = append(h.Flags, "--listen-client-urls", h.URL(grpcPort), "--listen-client-http-urls", h.URL(clustertest.Client))
		case b.profile != "":
			h.Flags = append(h.Flags, "--enable-pprof")
		}
	}
	if w.confined {
		confine(t, c.Members)
	}
	return c
}

// start starts the members that are not running, and waits until all are ready and at rest.
func (c *cluster) start(ctx context.Context) {
	switch h := c.Members[0]; {
	case len(c.Members) > 1:
		c.Start()
		_, err := c.drain(ctx)
		testkit.Check(c.t, err)
	case h.Running():
	case c.Mode == clustertest.Consul:
		c.startAgent()
	case c.server == floor:
		h.Process = h.Spawn(h.Address(clustertest.Client), h.DataDir, c.ServerCert.CertFile(), c.ServerCert.KeyFile(), c.CA.CertFile())
		h.AwaitReady()
	default: // the requests of Cluster.Start to the JSON gateway would add to the measured memory
		h.Start()
	}
}

// client returns a client of all members.
func (c *cluster) client() *clientv3.Client { return c.clientOf(c.Endpoints()...) }

func (c *cluster) clientOf(endpoints ...string) *clientv3.Client {
	config := clientv3.Config{Endpoints: endpoints, Logger: zap.NewNop()}
	if c.CA != nil {
		config.TLS = c.ClientCert.ClientTLS(c.CA)
	}
	client, err := clientv3.New(config)
	testkit.Check(c.t, err)
	return client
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
// whereas the 10 ms ticks of /proc/PID/stat are too coarse for short measurements.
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
		if total += used; err != nil || used < window/20*time.Duration(len(c.Members)) {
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

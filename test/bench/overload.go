package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

const (
	quietLeases = 20               // that the quiet client renews
	healthLimit = 10 * time.Second // is reported for a cluster that does not become healthy
)

// overloaded is a cluster during an overload workload, as seen through etcd's or Consul's API.
type overloaded struct {
	fleet fleet
	// The quiet client sends these requests in turn. n counts the requests of each kind.
	put, get, list, lock, renew func(ctx context.Context, n int) error
	term                        func(context.Context, *clustertest.Host) (uint64, error)
	healthURL                   func(*clustertest.Host) string
}

// measureOverload runs the quiet client beside a fleet, until the fleet has left and the members are
// healthy. Both use only the leader. A member that fails is a result, and not an error.
func (b *bench) measureOverload(ctx context.Context, c *cluster, w workload) (s sample, err error) {
	leader, prepare := c.Leader(), prepareEtcd
	if w.rival == consul {
		prepare = prepareConsul
	}
	if w.command == login || w.command == startPrograms {
		s.HashRate = hashRate(c.t)
	}
	if w.command == login {
		w.length = loginSpread + time.Duration(float64(w.clients)/(s.HashRate*loginShare)*float64(time.Second))
	}
	o := prepare(ctx, c, leader, w)
	o.fleet.Command, o.fleet.Clients, o.fleet.Keys, o.fleet.Size, o.fleet.Length = w.command, w.clients, w.keys, w.size, w.length
	kinds := []func(context.Context, int) error{o.put, o.get, o.list, o.lock, o.renew}
	for _, send := range kinds {
		testkit.Check(c.t, send(ctx, 0))
	}
	q := &quietClient{send: func(ctx context.Context, n int) (string, int64) {
		ctx, cancel := context.WithTimeout(ctx, quietTimeout)
		defer cancel()
		if kinds[n%len(kinds)](ctx, 1+n/len(kinds)) != nil {
			return "", 0
		}
		return "", 1
	}}
	term, cpu := o.highestTerm(ctx, c), c.usage().CPUSeconds
	if term == 0 {
		return s, errors.New("no member reports its term")
	}
	profiled := b.profileOf(c, leader, w)
	var finished atomic.Bool
	var quiet sync.WaitGroup
	defer quiet.Wait()
	defer finished.Store(true)
	quiet.Go(func() {
		for q.sendUntil(ctx, 0); !finished.Load() && ctx.Err() == nil; {
			q.sendUntil(ctx, q.now()+quietInterval)
		}
	})
	result := o.fleet.spawn(ctx, c, leader)
	recovery := o.awaitHealth(ctx, c)
	used := c.usage()
	finished.Store(true)
	s.LostLeases = o.lostLeases(ctx)
	quiet.Wait()
	seen := q.beside(ctx, 0)
	s.P50, s.P99, s.P999, s.FailedQuiet = seen.P50, seen.P99, seen.P999, int(seen.Failures[quietFailure])
	s.CPUSeconds, s.MiB, s.Exited = used.CPUSeconds-cpu, used.MiB, len(c.Members)-len(c.Running())
	s.Answers, s.Seconds, s.Recovery = result.Answers, result.Seconds, recovery.Seconds()
	s.Elections = 1 // a cluster that reports no term has lost its leader
	if after := o.highestTerm(ctx, c); after >= term {
		s.Elections = int(after - term)
	}
	if err := profiled(); err != nil { // the member may have exited
		c.t.Logf("The profile of %s is missing: %v", w.name, err)
	}
	return s, ctx.Err()
}

// spawn runs the fleet in another process. It does not wait for answers from a member that has exited.
func (f fleet) spawn(ctx context.Context, c *cluster, member *clustertest.Host) (result outcome) {
	self, err := os.Executable()
	testkit.Check(c.t, err)
	plan, err := json.Marshal(f)
	testkit.Check(c.t, err)
	var out bytes.Buffer
	cmd := neighbor(ctx, self, []string{"-fleet", string(plan)})
	cmd.Stdout, cmd.Stderr = &out, os.Stderr
	p := testkit.Spawn(c.t, cmd)
	select {
	case <-p.Done():
	case <-member.Done():
		p.Signal(syscall.SIGTERM)
	}
	testkit.Check(c.t, p.Wait())
	testkit.Check(c.t, json.Unmarshal(out.Bytes(), &result))
	if !member.Running() && result.Answers < f.Clients {
		result.Seconds = f.Length.Seconds()
	}
	return result
}

// awaitHealth returns the time until every member has passed a health check on a new connection.
func (o *overloaded) awaitHealth(ctx context.Context, c *cluster) time.Duration {
	var config *tls.Config
	if c.Mode == clustertest.Etcd {
		config = c.ClientCert.ClientTLS(c.CA)
	}
	web := &http.Client{Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}}
	ctx, cancel := context.WithTimeout(ctx, healthLimit)
	defer cancel()
	begin := time.Now()
	err := inParallel(len(c.Members), len(c.Members), func(i int) error {
		return testkit.Poll(ctx, healthLimit, func() error {
			_, err := httpCall(ctx, web, http.MethodGet, o.healthURL(c.Members[i]), nil)
			if len(c.Running()) < len(c.Members) {
				return testkit.Permanent(errors.New("a member has exited"))
			}
			return err
		})
	})
	if err != nil {
		return healthLimit
	}
	return time.Since(begin)
}

// lostLeases returns the number of leases that the quiet client cannot renew.
func (o *overloaded) lostLeases(ctx context.Context) int {
	ctx, cancel := context.WithTimeout(ctx, quietTimeout)
	defer cancel()
	var lost atomic.Int64
	var wg sync.WaitGroup
	for n := range quietLeases {
		wg.Go(func() {
			if o.renew(ctx, n) != nil {
				lost.Add(1)
			}
		})
	}
	wg.Wait()
	return int(lost.Load())
}

// highestTerm returns 0 if no member answers.
func (o *overloaded) highestTerm(ctx context.Context, c *cluster) uint64 {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	terms := make([]uint64, len(c.Members))
	var wg sync.WaitGroup
	for i, h := range c.Members {
		if h.Running() {
			wg.Go(func() { terms[i], _ = o.term(ctx, h) })
		}
	}
	wg.Wait()
	return slices.Max(terms)
}

// usage returns the CPU time of all members and the peak memory of the largest member. Unlike
// cpuDuring and memory, it includes members that have exited.
func (c *cluster) usage() (s sample) {
	for _, m := range c.Members {
		var cpu, kib float64
		stat := read(fmt.Sprintf("/proc/%d/stat", m.Pid()))
		if _, err := fmt.Sscanf(field(read(fmt.Sprintf("/proc/%d/status", m.Pid())), "VmHWM"), "%g kB", &kib); err == nil && m.Running() {
			for _, f := range strings.Fields(stat[strings.LastIndexByte(stat, ')'):])[12:14] { // utime and stime
				ticks, _ := strconv.ParseFloat(f, 64)
				cpu += ticks / 100
			}
		} else {
			m.Kill() // it has exited, but may not have been reaped
			state := m.Cmd.ProcessState
			cpu, kib = (state.UserTime() + state.SystemTime()).Seconds(), float64(state.SysUsage().(*syscall.Rusage).Maxrss)
		}
		s.CPUSeconds, s.MiB = s.CPUSeconds+cpu, max(s.MiB, kib/1024)
	}
	return s
}

// profileOf starts a CPU profile of a Holdfast member, if -profile is set. The result waits for it.
func (b *bench) profileOf(c *cluster, h *clustertest.Host, w workload) (wait func() error) {
	if b.profile == "" || c.Mode != clustertest.Etcd || c.server == etcdMTLS {
		return func() error { return nil }
	}
	done := make(chan error, 1)
	go func() {
		status, profile, err := h.Request(clustertest.Client, "GET /debug/pprof/profile?seconds=5", "")
		if err == nil && status != http.StatusOK {
			err = fmt.Errorf("the request for a profile returned status %d", status)
		}
		if err == nil {
			err = errors.Join(os.MkdirAll(b.profile, 0o755), os.WriteFile(filepath.Join(b.profile, w.name+"-"+c.server+".prof"), []byte(profile), 0o644))
		}
		done <- err
	}()
	return func() error { return <-done }
}

// inParallel calls do for 0 to n-1 from several goroutines. A goroutine stops at its first error.
func inParallel(n, workers int, do func(i int) error) error {
	errs := make([]error, workers)
	var wg sync.WaitGroup
	for w := range workers {
		wg.Go(func() {
			for i := w; i < n && errs[w] == nil; i += workers {
				errs[w] = do(i)
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// inBatches calls write with the names of n keys below prefix, at most size at a time.
func inBatches(prefix string, n, size int, write func(keys []string) error) error {
	return inParallel((n+size-1)/size, 16, func(batch int) error {
		var keys []string
		for i := batch * size; i < min(n, (batch+1)*size); i++ {
			keys = append(keys, fmt.Sprintf("%s%06d", prefix, i))
		}
		return write(keys)
	})
}

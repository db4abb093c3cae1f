package e2e

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"

	"holdfast.dev/holdfast/test/scorecard/record"
)

const (
	soakSize = 3
	// survivor is the member that is never ended, so that what leaks adds up in it.
	survivor = 0
	// soakPatience is how long a member may take to end or to serve again. Only a member that hangs needs it, also on an overloaded machine.
	soakPatience = 5 * time.Minute
)

// TestSoak is row 30: three members under a light, steady load of every kind meet a fault about every 20 s, for as long as HOLDFAST_SOAK says.
// No acknowledged write may be lost, and memory, descriptors, goroutines and disk may not grow. Samples, profiles and the members' logs are
// written to the directory HOLDFAST_SOAK_OUT as the run goes on.
func TestSoak(t *testing.T) {
	text := os.Getenv("HOLDFAST_SOAK")
	if text == "" {
		t.Skip("takes hours; `make test-soak` runs it")
	}
	length, err := time.ParseDuration(text)
	check(t, err)
	s := newSoak(t)
	loads := newSoakLoads(s)

	began, before := time.Now(), s.processorTime()
	ctx, cancel := context.WithTimeout(t.Context(), length)
	var work sync.WaitGroup
	defer work.Wait()
	defer cancel()
	var samples []soakSample
	work.Go(func() { samples = s.sampleUntil(ctx, began) })
	work.Go(func() { s.profileUntil(ctx, began) })
	work.Go(func() { loads.run(ctx) })
	faults := s.breakUntil(ctx)
	work.Wait()
	took := time.Since(began)
	cores := (s.processorTime() - before).Seconds() / took.Seconds()

	for _, l := range loads.tasks {
		t.Logf("%-20s %6d steps done, %5d not; last error: %.200v", l.name, l.acked.Load(), l.failed.Load(), fmt.Sprint(l.lastError()))
		if l.acked.Load() <= l.failed.Load() {
			t.Errorf("%s failed more often than not: the run says little about it", l.name)
		}
	}
	trends, err := soakTrends(samples)
	switch {
	case err != nil && length >= time.Hour:
		t.Error(err)
	case err != nil:
		t.Log(err)
	}
	for _, trend := range trends {
		if trend.grew() {
			t.Errorf("grew: %v", trend)
		} else {
			t.Logf("steady: %v", trend)
		}
	}
	s.revive()
	checked := loads.verify()
	s.sameHashes()
	record.Row(t, 30, fmt.Sprintf("%v with the faults %v: %d operations answered; %d acknowledged writes read back; %d trends judged; %.3f cores for members and clients",
		took.Round(time.Second), faults, s.answered.Load(), checked, len(trends), cores),
		map[string]float64{"seconds": took.Seconds(), "answered": float64(s.answered.Load()), "writes_checked": float64(checked), "cores": cores})
}

// soak is a cluster of `holdfast server` with one etcd client and one HTTP client for each member.
type soak struct {
	*secured
	out    string
	consul []int
	tls    *tls.Config
	etcd   []*clientv3.Client
	web    []*http.Client

	written  atomic.Int64 // bytes of acknowledged values
	answered atomic.Int64 // operations of bursts
}

func newSoak(t *testing.T) *soak {
	t.Helper()
	s := &soak{out: os.Getenv("HOLDFAST_SOAK_OUT"), consul: freePorts(t, soakSize)}
	if s.out == "" {
		s.out = t.TempDir()
	}
	check(t, os.MkdirAll(s.out, 0o755))
	// The only setting that is not a default. Without profiles, hours would show that something leaks, but not what.
	conf := filepath.Join(t.TempDir(), "server.yaml")
	check(t, os.WriteFile(conf, []byte("web: {pprof: true}\n"), 0o600))
	s.secured = newSecured(t, soakSize, func(i int) []string {
		return []string{"--config", conf, "--listen-consul", loopback(s.consul[i])}
	})
	s.tls, _ = s.issue("admin", "soak")
	// gRPC's own pauses between attempts would keep the load away from a member long after it is back.
	soon := grpc.WithConnectParams(grpc.ConnectParams{Backoff: backoff.Config{BaseDelay: 250 * time.Millisecond, Multiplier: 2, MaxDelay: time.Second}, MinConnectTimeout: 20 * time.Second})
	for i := range soakSize {
		cl, err := clientv3.New(clientv3.Config{Endpoints: []string{s.endpoint(i)}, TLS: s.tls.Clone(), Logger: zap.NewNop(), DialOptions: []grpc.DialOption{soon}})
		check(t, err)
		web := &http.Client{Transport: &http.Transport{TLSClientConfig: s.tls.Clone(), MaxIdleConnsPerHost: 8}}
		s.etcd, s.web = append(s.etcd, cl), append(s.web, web)
		check(t, os.WriteFile(s.logFile(i), nil, 0o644))
		t.Cleanup(func() {
			cl.Close()
			web.CloseIdleConnections()
			s.keepLog(i)
		})
	}
	return s
}

func (s *soak) logFile(i int) string { return filepath.Join(s.out, fmt.Sprintf("m%d.log", i)) }

// keepLog moves what member i has logged so far to its file.
func (s *soak) keepLog(i int) {
	f, err := os.OpenFile(s.logFile(i), os.O_APPEND|os.O_WRONLY, 0)
	if err == nil {
		log := s.members[i].log
		log.mu.Lock()
		_, err = log.buf.WriteTo(f)
		log.mu.Unlock()
		err = errors.Join(err, f.Close())
	}
	if err != nil {
		s.t.Error(err)
	}
}

// breakUntil makes faults, one at a time, until ctx ends, and returns how many there were of each kind.
func (s *soak) breakUntil(ctx context.Context) map[string]int {
	mortal := func() int { return (survivor + 1 + rand.IntN(soakSize-1)) % soakSize }
	anyone := func() int { return rand.IntN(soakSize) }
	kinds := []struct {
		name   string
		victim func() int
		do     func(ctx context.Context, member int) error
	}{
		{"kill", mortal, func(ctx context.Context, i int) error { return s.endAndStart(ctx, i, syscall.SIGKILL) }},
		{"terminate", mortal, func(ctx context.Context, i int) error { return s.endAndStart(ctx, i, syscall.SIGTERM) }},
		{"pause", anyone, s.pause},
		{"move-leader", anyone, s.moveLeader},
		{"defragment", anyone, s.defragment},
	}
	made := map[string]int{}
	for {
		for _, k := range rand.Perm(len(kinds)) { // each kind in turn, so that all parts of the run are alike
			if !tick(ctx, 12*time.Second+rand.N(12*time.Second)) {
				return made
			}
			s.revive()
			kind, victim, began := kinds[k], kinds[k].victim(), time.Now()
			outcome := "done"
			if err := kind.do(ctx, victim); err != nil {
				outcome = err.Error()
			} else {
				made[kind.name]++
			}
			s.t.Logf("%s %s m%d, %v: %s", began.UTC().Format(time.TimeOnly), kind.name, victim, time.Since(began).Round(time.Millisecond), outcome)
		}
	}
}

// revive starts members that have ended by themselves. That fails the test, but the remaining hours may find more.
func (s *soak) revive() {
	for i, m := range s.members {
		if m.ended() {
			s.t.Errorf("member %d has ended by itself: %v\n%s", i, m.err, tail(m.log.String()))
			s.startAgain(i)
		}
		s.keepLog(i)
	}
}

func (s *soak) startAgain(i int) {
	s.keepLog(i)
	s.members[i] = spawn(s.t, s.env(i), s.members[i].cmd.Args[1:]...)
	if !s.members[i].log.wait(readyLine, soakPatience) {
		s.t.Errorf("member %d did not get ready:\n%s", i, tail(s.members[i].log.String()))
	}
}

func (s *soak) endAndStart(ctx context.Context, i int, signal syscall.Signal) error {
	m := s.members[i]
	if err := m.cmd.Process.Signal(signal); err != nil {
		return err
	}
	select {
	case <-m.done:
	case <-time.After(soakPatience):
		s.t.Errorf("member %d does not end:\n%s", i, tail(m.log.String()))
		m.kill()
	}
	wait(ctx, rand.N(4*time.Second))
	s.startAgain(i)
	return nil
}

func (s *soak) pause(ctx context.Context, i int) error {
	p := s.members[i].cmd.Process
	if err := p.Signal(syscall.SIGSTOP); err != nil {
		return err
	}
	wait(ctx, time.Second+rand.N(7*time.Second))
	return p.Signal(syscall.SIGCONT)
}

// moveLeader makes member to the leader, or the next member if it leads already.
func (s *soak) moveLeader(ctx context.Context, to int) error {
	ctx, cancel := context.WithTimeout(ctx, 15*time.Second)
	defer cancel()
	var ids []uint64
	var leader uint64
	for i, cl := range s.etcd {
		status, err := cl.Status(ctx, s.endpoint(i))
		if err != nil {
			return err
		}
		ids, leader = append(ids, status.Header.MemberId), status.Leader
	}
	from := slices.Index(ids, leader)
	if from < 0 {
		return errors.New("nobody leads")
	}
	if to == from {
		to = (to + 1) % soakSize
	}
	_, err := s.etcd[from].MoveLeader(ctx, ids[to])
	return err
}

func (s *soak) defragment(ctx context.Context, i int) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	_, err := s.etcd[i].Defragment(ctx, s.endpoint(i))
	return err
}

// sameHashes waits until the members agree at one revision. Leases still end, and a compaction may be on its way.
func (s *soak) sameHashes() {
	until(s.t, "the members' hashes", func() error {
		ctx, cancel := context.WithTimeout(s.t.Context(), time.Minute)
		defer cancel()
		now, err := s.etcd[survivor].Get(ctx, "x")
		if err != nil {
			return err
		}
		var hashes []uint32
		for i, cl := range s.etcd {
			h, err := cl.HashKV(ctx, s.endpoint(i), now.Header.Revision)
			if err != nil {
				return err
			}
			hashes = append(hashes, h.Hash)
		}
		if slices.Min(hashes) != slices.Max(hashes) {
			return fmt.Errorf("%v at revision %d", hashes, now.Header.Revision)
		}
		return nil
	})
}

// processorTime is what this process, its ended children and the running members have used.
func (s *soak) processorTime() (sum time.Duration) {
	for _, who := range []int{syscall.RUSAGE_SELF, syscall.RUSAGE_CHILDREN} {
		var u syscall.Rusage
		check(s.t, syscall.Getrusage(who, &u))
		sum += time.Duration(u.Utime.Nano() + u.Stime.Nano())
	}
	for _, m := range s.members {
		if !m.ended() {
			sum += spent(s.t, m)
		}
	}
	return sum
}

package faults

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

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/record"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

const (
	soakSize = 3
	// survivor is the member that is never ended, so that what leaks adds up in it.
	survivor = 0
	// soakPatience is how long a member may take to end or to serve again. Only a member that hangs needs it, also on an overloaded machine.
	soakPatience = 5 * time.Minute
)

// TestSoakLeaksNoResources runs three members of the image HOLDFAST_IMAGE for the duration
// HOLDFAST_SOAK, with a light load of every kind, backups, and a fault or a rotation about every 20 s.
// No acknowledged write may be lost, and memory, descriptors, goroutines and disk usage may not grow.
// Samples, profiles and logs are written to the directory HOLDFAST_SOAK_OUT.
func TestSoakLeaksNoResources(t *testing.T) {
	text := os.Getenv("HOLDFAST_SOAK")
	if text == "" {
		t.Skip("takes hours; `make test-soak` runs it")
	}
	length, err := time.ParseDuration(text)
	testkit.Check(t, err)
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
	for s.rotated < len(s.rotations()) { // a short run has not reached every kind
		s.rotateNext()
	}
	checked := loads.verify()
	s.sameHashes()
	restored := s.checkRestore()
	t.Logf("%v with the faults %v: %d operations answered; %d acknowledged writes read back; %d trends judged; %.3f cores for members and clients",
		took.Round(time.Second), faults, s.answered.Load(), checked, len(trends), cores)
	verdict := "Resource usage stayed within its limits."
	if len(trends) == 0 {
		verdict = "The run was too short to judge resource usage."
	} else if slices.ContainsFunc(trends, trend.grew) {
		verdict = "Resource usage grew."
	}
	if took < 7*24*time.Hour {
		verdict += " A full week has not been tested."
	}
	record.Figure(t, "soak", "In %.0f minutes with %d rotations, %s acknowledged writes were read back. A restore returned all %s remaining keys. %s",
		took.Minutes(), s.rotated, fixture.Thousands(checked), fixture.Thousands(restored), verdict)
}

// soak is a cluster of `holdfast server` with one etcd client and one HTTP client for each member.
type soak struct {
	*fixture.TestCluster
	out   string
	saved map[*testkit.Process]int // bytes of each log that are in its file
	tls   *tls.Config
	etcd  []*clientv3.Client
	web   []*http.Client

	identity atomic.Pointer[tls.Certificate] // of all clients
	code     string                          // the file with the current backup recovery code
	rotated  int                             // the number of rotations

	written  atomic.Int64 // bytes of acknowledged values
	answered atomic.Int64 // operations of bursts
}

func newSoak(t *testing.T) *soak {
	t.Helper()
	s := &soak{out: os.Getenv("HOLDFAST_SOAK_OUT"), saved: map[*testkit.Process]int{}}
	if s.out == "" {
		s.out = t.TempDir()
	}
	testkit.Check(t, os.MkdirAll(s.out, 0o755))
	s.TestCluster = fixture.WithClients(t, clustertest.New(t, clustertest.Server, soakSize, clustertest.Flags("--config", "server.yaml"), clustertest.Listen(clustertest.ConsulHTTP)))
	// This is the only setting that is not a default. The profiles show what leaks.
	testkit.Check(t, os.WriteFile(s.Path("server.yaml"), []byte("web: {pprof: true}\n"), 0o600))
	program := imageProgram(t, os.Getenv("HOLDFAST_IMAGE"), s.Dir)
	for _, m := range s.Members {
		m.Binary = program
	}
	s.Start()
	s.scheduleBackups()
	s.tls, _ = s.Issue("admin", "soak")
	s.identity.Store(&s.tls.Certificates[0])
	s.tls.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return s.identity.Load(), nil }
	// gRPC's own pauses between attempts would keep the load away from a member long after it is back.
	soon := grpc.WithConnectParams(grpc.ConnectParams{Backoff: backoff.Config{BaseDelay: 250 * time.Millisecond, Multiplier: 2, MaxDelay: time.Second}, MinConnectTimeout: 20 * time.Second})
	for i := range soakSize {
		cl, err := clientv3.New(clientv3.Config{Endpoints: []string{s.Members[i].URL(clustertest.Client)}, TLS: s.tls.Clone(), Logger: zap.NewNop(), DialOptions: []grpc.DialOption{soon}})
		testkit.Check(t, err)
		web := &http.Client{Transport: &http.Transport{TLSClientConfig: s.tls.Clone(), MaxIdleConnsPerHost: 8}}
		s.etcd, s.web = append(s.etcd, cl), append(s.web, web)
		testkit.Check(t, os.WriteFile(s.logFile(i), nil, 0o644))
		t.Cleanup(func() {
			cl.Close()
			web.CloseIdleConnections()
			s.keepLog(i)
		})
	}
	return s
}

func (s *soak) logFile(i int) string { return filepath.Join(s.out, fmt.Sprintf("m%d.log", i)) }

// keepLog appends what member i has logged so far to its file.
func (s *soak) keepLog(i int) {
	f, err := os.OpenFile(s.logFile(i), os.O_APPEND|os.O_WRONLY, 0)
	if err == nil {
		p := s.Members[i].Process
		log := p.Log.String()
		_, err = f.WriteString(log[s.saved[p]:])
		s.saved[p] = len(log)
		err = errors.Join(err, f.Close())
	}
	if err != nil {
		s.T.Error(err)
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
		{"rotate", func() int { return survivor }, func(context.Context, int) error { s.rotateNext(); return nil }},
	}
	made := map[string]int{}
	for {
		for _, k := range rand.Perm(len(kinds)) { // each kind in turn, so that all parts of the run are alike
			if !fixture.Wait(ctx, 12*time.Second+rand.N(12*time.Second)) {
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
			s.T.Logf("%s %s m%d, %v: %s", began.UTC().Format(time.TimeOnly), kind.name, victim, time.Since(began).Round(time.Millisecond), outcome)
		}
	}
}

// revive starts members that have ended by themselves. That fails the test, but the remaining hours may find more.
func (s *soak) revive() {
	for i, m := range s.Members {
		if !m.Running() {
			s.T.Errorf("member %d exited unexpectedly: %v\n%s", i, m.Wait(), m.Log.Tail())
			s.startAgain(i)
		}
		s.keepLog(i)
	}
}

func (s *soak) startAgain(i int) {
	s.keepLog(i)
	s.Members[i].Launch()
	if !fixture.LogsWithin(s.Members[i].Process, clustertest.ReadyLine, soakPatience) {
		s.T.Errorf("member %d did not get ready:\n%s", i, s.Members[i].Log.Tail())
	}
}

func (s *soak) endAndStart(ctx context.Context, i int, signal syscall.Signal) error {
	m := s.Members[i]
	m.Signal(signal)
	select {
	case <-m.Done():
	case <-time.After(soakPatience):
		s.T.Errorf("member %d does not end:\n%s", i, m.Log.Tail())
		m.Kill()
	}
	fixture.Wait(ctx, rand.N(4*time.Second))
	s.startAgain(i)
	return nil
}

func (s *soak) pause(ctx context.Context, i int) error {
	p := s.Members[i].Cmd.Process
	if err := p.Signal(syscall.SIGSTOP); err != nil {
		return err
	}
	fixture.Wait(ctx, time.Second+rand.N(7*time.Second))
	return p.Signal(syscall.SIGCONT)
}

// moveLeader makes member to the leader, or the next member if it leads already.
func (s *soak) moveLeader(ctx context.Context, to int) error {
	ctx, cancel := context.WithTimeout(ctx, 15*time.Second)
	defer cancel()
	var ids []uint64
	var leader uint64
	for i, cl := range s.etcd {
		status, err := cl.Status(ctx, s.Members[i].URL(clustertest.Client))
		if err != nil {
			return err
		}
		ids, leader = append(ids, status.Header.MemberId), status.Leader
	}
	from := slices.Index(ids, leader)
	if from < 0 {
		return errors.New("there is no leader")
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
	_, err := s.etcd[i].Defragment(ctx, s.Members[i].URL(clustertest.Client))
	return err
}

// SameHashes waits until the members agree at one revision. Leases still end, and a compaction may be on its way.
func (s *soak) sameHashes() {
	testkit.Eventually(s.T, "the members' hashes are equal", func() error {
		ctx, cancel := context.WithTimeout(s.T.Context(), time.Minute)
		defer cancel()
		now, err := s.etcd[survivor].Get(ctx, "x")
		if err != nil {
			return err
		}
		var hashes []uint32
		for i, cl := range s.etcd {
			h, err := cl.HashKV(ctx, s.Members[i].URL(clustertest.Client), now.Header.Revision)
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
		testkit.Check(s.T, syscall.Getrusage(who, &u))
		sum += time.Duration(u.Utime.Nano() + u.Stime.Nano())
	}
	for _, m := range s.Members {
		if m.Running() {
			sum += fixture.CPUTime(s.T, m.Process)
		}
	}
	return sum
}

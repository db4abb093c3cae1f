// Command backups compares `holdfast backup create` and `holdfast restore` with etcd's snapshots. Both run in
// turn on one machine, with the same data and the same concurrent client.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

type options struct {
	binary, etcd, dir string
	bytes             int64
	value             int
	rate              int
}

func main() {
	var o options
	flag.StringVar(&o.binary, "binary", "", "the holdfast binary (default: a build of this checkout)")
	flag.StringVar(&o.etcd, "etcd", "", "directory with etcd, etcdctl and etcdutl (default: built from their modules)")
	flag.StringVar(&o.dir, "dir", os.TempDir(), "where the data goes; it needs five times -bytes")
	flag.Int64Var(&o.bytes, "bytes", 1<<30, "bytes of values")
	flag.IntVar(&o.value, "value-size", 10_000, "bytes of a value; half of them compress")
	flag.IntVar(&o.rate, "rate", 100, "puts a second of the client beside it")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	t := new(testkit.Scope)
	if err := errors.Join(t.Try(func() { run(ctx, t, o) }), t.Close()); err != nil {
		fmt.Fprintln(os.Stderr, "backups:", err)
		os.Exit(1)
	}
}

// system is a running member of one of the two products.
type system struct {
	*clustertest.Host
	title         string
	save, restore *exec.Cmd // write and read the file "backup" of the host
}

func run(ctx context.Context, t testkit.TB, o options) {
	for variable, path := range map[string]string{"TMPDIR": o.dir, "HOLDFAST_BIN": o.binary, "HOLDFAST_ETCD_PROGRAMS": o.etcd} {
		if path != "" {
			path, err := filepath.Abs(path)
			testkit.Check(t, errors.Join(err, os.Setenv(variable, path)))
		}
	}
	fmt.Printf("%.1f GiB in values of %d bytes, one member, %d puts a second beside it\n\n", float64(o.bytes)/(1<<30), o.value, o.rate)
	fmt.Println("| | backup | size | memory of the server above before | put p50, p99, max before | during | restore until it answers | memory of the restore |")
	fmt.Println("|---|---:|---:|---:|---:|---:|---:|---:|")
	startHoldfast(t, o).measure(ctx, t, o)
	startEtcd(t, o).measure(ctx, t, o)
}

func startHoldfast(t testkit.TB, o options) *system {
	h := clustertest.Start(t, clustertest.Server, 1, func(h *clustertest.Host) {
		testkit.Check(t, os.WriteFile(h.Path("config.yaml"), fmt.Appendf(nil, "limits:\n  quota-bytes: %d\n", 8*o.bytes), 0o600))
		h.Flags = []string{"--config", h.Path("config.yaml")}
	}).Admin
	testkit.Check(t, os.WriteFile(h.Path("code"), []byte(h.Must("backup", "recovery", "create")), 0o600))
	return &system{
		Host: h, title: "Holdfast, mTLS, sealed, encrypted backup",
		save:    h.Command("backup", h.Path("backup")),
		restore: h.Command("restore", h.Path("backup"), "--code-file", h.Path("code"), "--name", h.Name, "--data-dir", h.Path("restored"), "--advertise-host", h.IP),
	}
}

func startEtcd(t testkit.TB, o options) *system {
	c := clustertest.New(t, clustertest.Etcd, 1, clustertest.Flags("--quota-backend-bytes", fmt.Sprint(8*o.bytes), "--log-level", "error"))
	h := c.Admin
	c.CA, h.Binary = nil, clustertest.EtcdProgram(t, "etcd")
	c.Start()
	return &system{
		Host: h, title: "etcd, plain text, plain snapshot",
		save: exec.Command(clustertest.EtcdProgram(t, "etcdctl"), "--endpoints", h.URL(clustertest.Client), "--command-timeout", "1h", "snapshot", "save", h.Path("backup")),
		restore: exec.Command(clustertest.EtcdProgram(t, "etcdutl"), "snapshot", "restore", h.Path("backup"), "--name", h.Name, "--data-dir", h.Path("restored"),
			"--initial-cluster", c.InitialCluster(), "--initial-advertise-peer-urls", h.URL(clustertest.Peer)),
	}
}

// connect waits until the member answers a read, and returns a client.
func (s *system) connect(ctx context.Context, t testkit.TB) *clientv3.Client {
	testkit.Check(t, testkit.Poll(ctx, 10*time.Minute, func() error {
		if !s.Running() {
			return testkit.Permanent(errors.New("the member has exited"))
		}
		return s.Call(clustertest.Client, "POST /v3/kv/range", map[string][]byte{"key": []byte("key-00000000")}, nil)
	}))
	conf, err := s.TLS()
	testkit.Check(t, err)
	cl, err := clientv3.New(clientv3.Config{Endpoints: []string{s.URL(clustertest.Client)}, TLS: conf, Logger: zap.NewNop()})
	testkit.Check(t, err)
	return cl
}

// stop closes the client, stops the member and deletes its data.
func (s *system) stop(t testkit.TB, cl *clientv3.Client) {
	cl.Close()
	_ = s.Stop() // etcd exits by the signal
	testkit.Check(t, os.RemoveAll(s.DataDir))
}

func (s *system) measure(ctx context.Context, t testkit.TB, o options) {
	cl := s.connect(ctx, t)
	testkit.Check(t, fill(ctx, cl, o))
	before := beside(ctx, cl, o.rate, func() error { <-time.After(10 * time.Second); return ctx.Err() })
	testkit.Check(t, before.err)
	testkit.Check(t, os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", s.Pid()), []byte("5"), 0)) // resets the peak
	rest := memory(s.Pid(), "VmRSS:")
	var took time.Duration
	during := beside(ctx, cl, o.rate, func() error {
		began := time.Now()
		_, err := testkit.Output(s.save)
		took = time.Since(began)
		return err
	})
	testkit.Check(t, during.err)
	peak := memory(s.Pid(), "VmHWM:")
	s.stop(t, cl)
	info, err := os.Stat(s.Path("backup"))
	testkit.Check(t, err)

	began := time.Now()
	_, err = testkit.Output(s.restore)
	testkit.Check(t, err)
	usage, _ := s.restore.ProcessState.SysUsage().(*syscall.Rusage)
	s.DataDir = s.Path("restored")
	s.Launch()
	cl = s.connect(ctx, t)
	back := time.Since(began)
	r, err := cl.Get(ctx, "key-", clientv3.WithPrefix(), clientv3.WithCountOnly())
	testkit.Check(t, err)
	if want := o.bytes / int64(o.value); r.Count != want {
		t.Fatalf("the restored member has %d keys, want %d", r.Count, want)
	}
	s.stop(t, cl)
	fmt.Printf("| %s | %.1f s | %.2f GiB | %d MiB | %s | %s | %.1f s | %d MiB |\n", s.title, took.Seconds(), float64(info.Size())/(1<<30), (peak-rest)>>20, before, during, back.Seconds(), usage.Maxrss>>10)
	testkit.Check(t, os.Remove(s.Path("backup")))
}

// fill writes the data by 8 connections' worth of transactions.
func fill(ctx context.Context, cl *clientv3.Client, o options) error {
	const each = 50
	total := int(o.bytes / int64(o.value))
	var wg sync.WaitGroup
	errs := make(chan error, 8)
	for w := range 8 {
		wg.Go(func() {
			rng := rand.New(rand.NewPCG(1, uint64(w)))
			for first := w * each; first < total && ctx.Err() == nil; first += 8 * each {
				var ops []clientv3.Op
				for i := first; i < min(first+each, total); i++ {
					value := make([]byte, o.value)
					for j := range o.value / 2 {
						value[j] = byte(rng.Uint32())
					}
					ops = append(ops, clientv3.OpPut(fmt.Sprintf("key-%08d", i), string(value)))
				}
				if _, err := cl.Txn(ctx).Then(ops...).Commit(); err != nil {
					errs <- err
					return
				}
			}
		})
	}
	wg.Wait()
	close(errs)
	return errors.Join(<-errs, ctx.Err())
}

// latencies are what a client saw.
type latencies struct {
	all []time.Duration
	err error
}

func (l latencies) String() string {
	if len(l.all) == 0 {
		return "-"
	}
	at := func(q float64) float64 { return float64(l.all[int(q*float64(len(l.all)-1))].Microseconds()) / 1000 }
	return fmt.Sprintf("%.1f, %.1f, %.1f ms", at(0.5), at(0.99), at(1))
}

// beside puts at a fixed rate while f runs. Latency counts from when a put was due.
func beside(ctx context.Context, cl *clientv3.Client, rate int, f func() error) latencies {
	done := make(chan error, 1)
	go func() { done <- f() }()
	tick := time.NewTicker(time.Second / time.Duration(rate))
	defer tick.Stop()
	var mu sync.Mutex
	var l latencies
	var wg sync.WaitGroup
	for {
		select {
		case l.err = <-done:
			wg.Wait()
			slices.Sort(l.all)
			return l
		case due := <-tick.C:
			wg.Go(func() {
				if _, err := cl.Put(ctx, "beside", "x"); err == nil {
					mu.Lock()
					l.all = append(l.all, time.Since(due))
					mu.Unlock()
				}
			})
		}
	}
}

// memory reads a line of a process's status, in bytes.
func memory(pid int, name string) int64 {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return 0
	}
	_, rest, _ := strings.Cut(string(text), name)
	var kb int64
	fmt.Sscan(rest, &kb)
	return kb << 10
}

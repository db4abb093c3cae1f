// Command bench compares Holdfast with etcd and Consul. The servers take turns on one machine, and
// each gets a new cluster, the same kind of certificates and the same load.
//
// The load generator for the etcd API is `holdfast bench`. With -generator etcd it is etcd's own
// benchmark tool, as a cross-check of puts and reads. The generator shares the machine with the
// servers, so the primary figure is CPU time per request and not throughput.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// Without -rounds, each workload runs once. The workloads are then repeated, up to defaultRounds,
// as long as a repetition is expected to end within timeLimit after the program's start.
const defaultRounds, timeLimit = 3, 9*time.Minute + 30*time.Second

type options struct {
	binary, etcd, dir, write, from string
	generator, servers, rows       string
	rounds, keys                   int
	scale                          float64
	compactInterval                time.Duration
	long, quick                    bool
}

func main() {
	var o options
	flag.StringVar(&o.binary, "binary", "", "path to the holdfast binary (required unless -from is given)")
	flag.StringVar(&o.etcd, "etcd", "", "path to an etcd binary (default: build etcd from its Go module)")
	flag.StringVar(&o.dir, "dir", "", "parent of the data directories (default: the directory for temporary files)")
	flag.StringVar(&o.write, "write", "", "update this page and its chart, and replace the JSON file of samples (default: print all tables)")
	flag.StringVar(&o.from, "from", "", "read the samples from this JSON file instead of measuring")
	flag.StringVar(&o.generator, "generator", "holdfast", "load generator: holdfast, or etcd for etcd's own tool (closed-loop puts and reads only)")
	flag.StringVar(&o.servers, "servers", strings.Join([]string{etcdPlain, etcdSplit, holdfast, consul, holdfastAgent}, ","), "servers to measure, from "+strings.Join(serverNames, ", "))
	flag.StringVar(&o.rows, "rows", "", "comma-separated names of the workloads to run (default: all)")
	flag.IntVar(&o.rounds, "rounds", 0, fmt.Sprintf("number of rounds (default: one, and up to %d within %v)", defaultRounds, timeLimit))
	flag.Float64Var(&o.scale, "scale", 1, "multiply the length of every measurement by this factor")
	flag.BoolVar(&o.long, "long", false, "run the long workloads instead of the standard workloads")
	flag.IntVar(&o.keys, "keys", 10_000_000, "with -long, the number of keys in the large store")
	flag.DurationVar(&o.compactInterval, "compact-interval", 5*time.Minute, "with -long, the time between compactions in the Kubernetes mix")
	flag.BoolVar(&o.quick, "quick", false, "short for -rows put-4k,get -rounds 1")
	flag.Parse()
	if o.quick {
		o.rows, o.rounds = "put-4k,get", 1
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, o); err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

type bench struct {
	options
	work, tool, consul string
	results            results
	errs               []error // of the measurements that did not complete
}

func run(ctx context.Context, o options) (err error) {
	b := &bench{options: o, results: results{Long: o.long}}
	if o.long {
		b.results.Keys, b.results.CompactInterval = o.keys, o.compactInterval
	}
	if o.from != "" {
		b.results, err = load(o.from)
	} else {
		err = b.measureAll(ctx)
	}
	if err != nil {
		return err
	}
	if o.write != "" {
		err = b.publish()
	} else {
		fmt.Print("\n" + b.results.section() + "\n" + b.results.details())
	}
	return errors.Join(append(b.errs, err)...)
}

func (o *options) validate() error {
	for server := range strings.SplitSeq(o.servers, ",") {
		if !slices.Contains(serverNames, server) {
			return fmt.Errorf("-servers: unknown server %q; the servers are %s", server, strings.Join(serverNames, ", "))
		}
	}
	switch {
	case o.binary == "":
		return errors.New("-binary is required")
	case o.generator != "holdfast" && o.generator != "etcd":
		return errors.New("-generator must be holdfast or etcd")
	case o.rounds < 0 || !(o.scale > 0) || o.keys < 1 || o.compactInterval <= 0:
		return errors.New("-rounds, -scale, -keys and -compact-interval must be positive")
	}
	return nil
}

// measureAll runs the rounds.
func (b *bench) measureAll(ctx context.Context) error {
	begin := time.Now()
	if err := b.validate(); err != nil {
		return err
	}
	groups, err := selectGroups(b.results.groups(), b.rows)
	if err != nil {
		return err
	}
	var scope testkit.Scope
	defer scope.Close()
	if err := scope.Try(func() { b.prepare(&scope) }); err != nil {
		return err
	}
	groups = b.runnable(ctx, groups)
	beside, took := watchOthers(), map[string]time.Duration{}
	for round := 1; round <= cmp.Or(b.rounds, defaultRounds); round++ {
		for _, g := range groups {
			if b.rounds == 0 && round > 1 && time.Since(begin)+took[g[0].name] > timeLimit {
				continue
			}
			start := time.Now()
			b.round(ctx, g, round)
			if err := ctx.Err(); err != nil {
				return err
			}
			took[g[0].name] = time.Since(start)
		}
		// If time runs out, workloads with a target come first, and among them the short ones.
		slices.SortStableFunc(groups, func(x, y group) int {
			return cmp.Or(cmp.Compare(min(y[0].cpu.target, 0.01), min(x[0].cpu.target, 0.01)), cmp.Compare(took[x[0].name], took[y[0].name]))
		})
	}
	if len(b.results.Samples) == 0 {
		return errors.Join(append(b.errs, errors.New("nothing was measured"))...)
	}
	b.results.Conditions = b.conditions(ctx, time.Since(begin), beside.words())
	return nil
}

// runnable removes the groups that cannot run with this generator or on this machine.
func (b *bench) runnable(ctx context.Context, groups []group) []group {
	return slices.DeleteFunc(groups, func(g group) bool {
		w := g[0]
		if b.generator == "etcd" {
			return w.command != "put" && w.command != "range" || len(w.flags) > 0
		}
		if !w.againstConsul() {
			return false
		}
		if b.consul = findConsul(ctx); b.consul == "" {
			b.note("The comparison with Consul was skipped, because neither `CONSUL_BIN` nor `consul` in `PATH` is Consul " + consulVersion + ".")
		}
		return b.consul == ""
	})
}

func (b *bench) note(text string) {
	fmt.Fprintln(os.Stderr, text)
	b.results.Notes = append(b.results.Notes, text)
}

// prepare creates the parent of the data directories, and finds or builds the programs.
func (b *bench) prepare(t testkit.TB) {
	work, err := os.MkdirTemp(b.dir, "holdfast-bench-")
	testkit.Check(t, err)
	t.Cleanup(func() { testkit.Check(t, os.RemoveAll(work)) })
	b.work, err = filepath.Abs(work)
	testkit.Check(t, err)
	if b.etcd == "" {
		b.etcd = clustertest.EtcdProgram(t, "etcd")
	}
	b.binary, b.etcd = clustertest.Link(t, b.binary, "holdfast"), clustertest.Link(t, b.etcd, "etcd")
	if b.generator == "etcd" {
		b.tool = clustertest.Build(t, "benchmark", "test/bench", "go.etcd.io/etcd/v3/tools/benchmark")
	}
}

// round measures a group on every server. A failed measurement is reported, and does not discard
// the rest of a long run.
func (b *bench) round(ctx context.Context, g group, round int) {
	servers := strings.Split(b.servers, ",")
	if round%2 == 0 {
		slices.Reverse(servers)
	}
	for _, server := range servers {
		if !g[0].runsOn(server) {
			continue
		}
		if err := b.turn(ctx, g, server, round); err != nil && ctx.Err() == nil {
			b.errs = append(b.errs, fmt.Errorf("%s on %s: %w", g[0].name, server, err))
			b.note(fmt.Sprintf("Round %d of `%s` did not complete on %s.", round, g[0].name, labels[server]))
		}
	}
}

// turn starts a new cluster, runs the workloads of a group, and removes the cluster.
func (b *bench) turn(ctx context.Context, g group, server string, round int) error {
	var scope testkit.Scope
	defer scope.Close()
	var c *cluster
	if err := scope.Try(func() { c = b.start(&scope, server, max(g[0].members, 1)) }); err != nil {
		return err
	}
	for _, w := range g {
		begin := time.Now()
		s, err := b.measure(ctx, c, w.scaled(b.scale))
		if err != nil {
			return err
		}
		s.Round, s.Workload, s.Server = round, w.name, server
		b.results.Samples = append(b.results.Samples, s)
		fmt.Fprintf(os.Stderr, "round %d  %-18s %-16s %8.1f us %8.0f/s  p99 %8.2f ms %5.0f MiB  failed %d  %5.1f s\n",
			round, w.name, server, s.CPU, s.PerSecond, s.P99, s.MiB, s.Failed, time.Since(begin).Seconds())
	}
	return nil
}

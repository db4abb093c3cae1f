// Command bench compares Holdfast with etcd and Consul. The servers take turns on one machine, and
// each gets the same kind of certificates and the same load.
//
// The load generators share the machine with the servers, so the primary figure of cost is CPU time
// per request and not throughput. docs/reference/benchmarks.md describes the method.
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
	"strconv"
	"strings"
	"syscall"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// Without -rounds, the slow workloads start another round only if it is expected to end within
// timeLimit after the start of the program.
const timeLimit = 19*time.Minute + 40*time.Second

// Without -rounds, the overload workloads have overloadRounds rounds.
const overloadRounds = 3

// leastRounds is the number of rounds that the published figures need, except in a long run.
const leastRounds = 3

// The sizes of a complete long run.
const (
	defaultKeys            = 10_000_000
	defaultCompactInterval = 5 * time.Minute
)

// workloadTimeout ends a standard workload that hangs.
const workloadTimeout = 4 * time.Minute

type options struct {
	binary, etcd, dir       string
	baseline, servers, rows string
	rounds, keys            int
	scale                   float64
	compactInterval         time.Duration
	profile, fleet          string
	long, alone, confine    bool
	guarantee               bool
}

func main() {
	var o options
	flag.StringVar(&o.binary, "binary", "", "path to the holdfast binary (required)")
	flag.StringVar(&o.etcd, "etcd", "", "path to an etcd binary (default: build etcd from its Go module)")
	flag.StringVar(&o.dir, "dir", "", "parent of the data directories (default: the directory for temporary files)")
	flag.StringVar(&o.baseline, "baseline", "", "compare with this holdfast binary instead of etcd and Consul")
	flag.StringVar(&o.servers, "servers", "", "measure only these servers, from "+strings.Join(serverNames, ", "))
	flag.StringVar(&o.rows, "rows", "", "comma-separated names of the workloads to run, which may contain * (default: all)")
	flag.IntVar(&o.rounds, "rounds", 0, "number of rounds, without a time limit (default 5, 3 for overload, or 1 with -long)")
	flag.Float64Var(&o.scale, "scale", 1, "multiply the length of every measurement by this factor")
	flag.BoolVar(&o.long, "long", false, "run the long workloads instead of the standard workloads")
	flag.IntVar(&o.keys, "keys", defaultKeys, "with -long, the number of keys in the largest store")
	flag.DurationVar(&o.compactInterval, "compact-interval", defaultCompactInterval, "with -long, the time between compactions in the Kubernetes mix")
	flag.BoolVar(&o.alone, "alone", false, "with -rows, omit the earlier workloads that fill the store")
	flag.BoolVar(&o.confine, "confine", false, "run only the overload workloads, with one CPU and 512 MiB for each member")
	flag.BoolVar(&o.guarantee, "guarantee", false, "check the guarantee about overload, on Holdfast alone")
	flag.StringVar(&o.profile, "profile", "", "save CPU profiles of Holdfast's leader under overload of the etcd API in this directory")
	flag.StringVar(&o.fleet, "fleet", "", "send the load that this JSON describes (the benchmark starts itself with this flag)")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, o); err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

type bench struct {
	options
	restored            map[int]string         // data directories from etcdutl, by their number of keys
	restoredPort        int                    // the peer port that they record
	kept                map[[2]string]*cluster // stopped between rounds, by first workload and server
	work, tool, etcdutl string
	root                string // of the repository
	saved               string // the name, without an extension, under which every turn saves the results
	results             results
	errs                []error // of the measurements that did not complete
}

func run(ctx context.Context, o options) error {
	if o.fleet != "" {
		return runFleet(ctx, o.fleet)
	}

	b := &bench{options: o, restored: map[int]string{}, kept: map[[2]string]*cluster{}}
	b.results = results{Long: o.long, Confined: o.confine}
	if o.long {
		b.results.Keys, b.results.CompactInterval = o.keys, o.compactInterval
	}
	if err := b.measureAll(ctx); err != nil {
		return err
	}

	fmt.Print(b.results.report())
	if o.guarantee {
		fmt.Print(b.results.guarantee())
	}
	fmt.Printf("\nThe report is in %s.md, and the rounds are in %[1]s.json.\n", b.saved)

	outcome, err := b.publish()
	if err == nil {
		fmt.Println(outcome)
	}
	return errors.Join(append(b.errs, err)...)
}

// validate checks the options, and fills in the defaults that depend on other options.
func (o *options) validate() error {
	if o.guarantee {
		if o.long || o.confine || o.rows != "" || o.servers != "" || o.baseline != "" {
			return errors.New("-guarantee cannot be combined with -long, -confine, -rows, -servers or -baseline")
		}
		o.rows, o.servers = guaranteedRows, holdfast
		o.rounds = cmp.Or(o.rounds, guaranteeRounds())
	}
	if o.long {
		o.rounds = cmp.Or(o.rounds, 1)
	}
	if o.baseline != "" {
		o.servers = cmp.Or(o.servers, baseline+","+holdfast)
	}
	o.rounds = cmp.Or(o.rounds, 5)
	o.servers = cmp.Or(o.servers, strings.Join(defaultServers, ","))

	for server := range strings.SplitSeq(o.servers, ",") {
		if !slices.Contains(serverNames, server) {
			return fmt.Errorf("-servers: unknown server %q; the servers are %s", server, strings.Join(serverNames, ", "))
		}
	}
	switch {
	case o.binary == "":
		return errors.New("-binary is required")
	case o.baseline == "" && strings.Contains(o.servers, baseline):
		return errors.New("the server baseline requires -baseline")
	case o.confine && o.long:
		return errors.New("-confine cannot be combined with -long")
	case o.rounds < 0 || !(o.scale > 0) || o.keys < 1 || o.compactInterval <= 0:
		return errors.New("-rounds, -scale, -keys and -compact-interval must be positive")
	}
	return nil
}

// measureAll runs the rounds.
func (b *bench) measureAll(ctx context.Context) error {
	begin, limited := time.Now(), b.rounds == 0
	if err := b.validate(); err != nil {
		return err
	}
	groups, err := selectGroups(b.results.groups(), b.rows, b.alone)
	if err != nil {
		return err
	}
	var scope testkit.Scope
	defer scope.Close()
	if err := scope.Try(func() { b.prepare(&scope, groups) }); err != nil {
		return err
	}
	defer func() {
		for _, c := range b.kept {
			c.t.Close()
		}
	}()

	groups = b.runnable(ctx, groups)
	conditions, beside, servers := b.conditions(ctx), watchOthers(), strings.Split(b.servers, ",")
	fmt.Fprintln(os.Stderr, "Saving the rounds in", b.saved+".json")
	for stage := range 3 {
		staged := slices.DeleteFunc(slices.Clone(groups), func(g group) bool { return g[0].stage() != stage })
		var took time.Duration // by the previous round
		for round := 1; round <= b.rounds && len(staged) > 0; round++ {
			if w := staged[0][0]; limited && (w.slow && round > 1 && time.Since(begin)+took > timeLimit || w.overload && round > overloadRounds) {
				break
			}
			start := time.Now()
			b.results.Rounds = max(b.results.Rounds, round)
			for _, g := range staged {
				for _, server := range servers {
					b.turn(ctx, g, server, round)
					b.results.Conditions = append(slices.Clip(conditions), [2]string{"rounds", strconv.Itoa(b.results.Rounds)},
						[2]string{"duration", time.Since(begin).Round(time.Second).String()}, [2]string{"other processes", beside.words()})
					if err := cmp.Or(b.results.save(b.saved), ctx.Err()); err != nil {
						return err
					}
				}
			}
			slices.Reverse(servers)
			took = time.Since(start)
		}
	}
	if !slices.ContainsFunc(b.results.Samples, func(s sample) bool { return s.Problem == "" }) {
		return errors.Join(append(b.errs, errors.New("nothing was measured"))...)
	}
	return nil
}

// runnable removes the workloads whose programs are not installed.
func (b *bench) runnable(ctx context.Context, groups []group) []group {
	for i, g := range groups {
		groups[i] = slices.DeleteFunc(g, func(w workload) bool {
			var reason string
			switch {
			case w.rival == consul && strings.Contains(b.servers, consul) && !haveConsul(ctx):
				reason = "neither `CONSUL_BIN` nor `consul` in `PATH` is Consul " + consulVersion
			case w.name == apiServer && output(ctx, apiServerProgram(), "--version") == "unknown":
				reason = "neither `KUBE_APISERVER` nor `PATH` provides `kube-apiserver`"
			default:
				return false
			}
			fmt.Fprintf(os.Stderr, "Skipping %s, because %s.\n", w.name, reason)
			b.results.Samples = append(b.results.Samples, sample{Workload: w.name, Server: holdfast, Problem: "was skipped, because " + reason})
			return true
		})
	}
	return slices.DeleteFunc(groups, func(g group) bool { return len(g) == 0 })
}

// prepare creates the parent of the data directories, and finds or builds the programs.
func (b *bench) prepare(t testkit.TB, groups []group) {
	if b.confine {
		newCgroups(t) // fails before anything is built
	}
	work, err := os.MkdirTemp(b.dir, "holdfast-bench-")
	testkit.Check(t, err)
	t.Cleanup(func() { testkit.Check(t, os.RemoveAll(work)) })
	b.work, err = filepath.Abs(work)
	testkit.Check(t, err)
	if b.etcd == "" {
		b.etcd = clustertest.EtcdProgram(t, "etcd")
	}
	b.binary, b.etcd = clustertest.Link(t, b.binary, "holdfast"), clustertest.Link(t, b.etcd, "etcd")
	if b.baseline != "" {
		b.baseline = clustertest.Link(t, b.baseline, "holdfast")
	}
	b.restoredPort = testkit.FreePort(t)
	if slices.ContainsFunc(groups, func(g group) bool { return !g[0].overload }) {
		b.tool = clustertest.Build(t, "benchmark", "test/bench", "go.etcd.io/etcd/v3/tools/benchmark")
		b.etcdutl = clustertest.EtcdProgram(t, "etcdutl")
	}
	b.root = clustertest.Root(t)
	b.saved = filepath.Join(b.root, "bin", "reports", b.results.kind()+time.Now().Format("-20060102-150405"))
}

// turn runs the workloads of a group on one cluster. If a workload fails, the others still run
// unless they need its data, and the next round gets a new cluster.
func (b *bench) turn(ctx context.Context, g group, server string, round int) {
	key := [2]string{g[0].name, server}
	c := cmp.Or(b.kept[key], &cluster{t: new(testkit.Scope), server: server})
	defer func() {
		if delete(b.kept, key); !c.seeded || c.t.Failed() {
			c.t.Close()
			return
		}
		b.kept[key] = c
		for _, h := range c.Members {
			h.Kill()
		}
	}()
	var unfilled error
	for _, w := range g {
		if !w.runsOn(server) {
			continue
		}
		begin := time.Now()
		var s sample
		err := c.t.Try(func() {
			if testkit.Check(c.t, cmp.Or(unfilled, ctx.Err())); c.Cluster == nil {
				c.Cluster = b.layOut(c.t, server, w)
			}
			s = b.measure(ctx, c, w)
		})
		if ctx.Err() != nil {
			return
		}
		var figures string
		for _, row := range w.rows {
			figures += fmt.Sprintf("%s: %s; ", row.label, digits(row.metric(s)))
		}
		if err != nil {
			b.errs = append(b.errs, fmt.Errorf("%s on %s: %w", w.name, server, err))
			s.Problem, figures = fmt.Sprintf("did not complete on %s in round %d", server, round), err.Error()+"; "
			if w.fills && !c.seeded && unfilled == nil {
				unfilled = fmt.Errorf("the data of %s is missing", w.name)
			}
		}
		s.Round = round
		s.Workload, s.Server = w.name, server
		b.results.Samples = append(b.results.Samples, s)
		fmt.Fprintf(os.Stderr, "round %d  %-14s %-9s %stook %.1f s\n", round, w.name, server, figures, time.Since(begin).Seconds())
	}
}

func (b *bench) measure(ctx context.Context, c *cluster, w workload) sample {
	if !b.long {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Duration(float64(workloadTimeout)*max(b.scale, 1)))
		defer cancel()
	}
	c.start(ctx)
	if w.seed != nil && !c.seeded {
		testkit.Check(c.t, w.seed(b, ctx, c, w))
		c.seeded = true
		c.start(ctx)
	}
	s, err := w.measure(b, ctx, c, w.scaled(b.scale))
	testkit.Check(c.t, err)
	return s
}

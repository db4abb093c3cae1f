// Command robustness runs etcd's robustness suite (go.etcd.io/etcd/tests/v3/robustness) against Holdfast, and compares the outcome with the
// list of scenarios.
//
// It builds a copy of this source tree with enabled failpoints. It also builds a copy of the suite that uses `holdfast debug raft-log` instead
// of reading etcd's write-ahead log; the suite's traffic and checks are unmodified. Each run of a scenario is a separate process. If a run has too
// little traffic for the suite, it is repeated, because a busy machine is not a defect. docs/development/robustness.md says the rest.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"syscall"
	"time"

	"holdfast.dev/holdfast/internal/testutil/sample"
)

// lastRelease is the commit that the first member runs with -mixed.
const lastRelease = "22739537"

type options struct {
	source, list, results, lazyfs, run, plant string
	runs, tries                               int
	mixed, keep                               bool
	timeout                                   time.Duration
}

func main() {
	var o options
	flag.StringVar(&o.source, "source", "../../..", "the source tree of Holdfast to judge")
	flag.StringVar(&o.list, "scenarios", "scenarios.txt", "the list of scenarios: a name, run or gate or out, a reason")
	flag.StringVar(&o.results, "results", "", "where the reports of failed runs are kept (default: a temporary directory)")
	flag.StringVar(&o.lazyfs, "lazyfs", "", "the lazyfs program; without it the scenarios on LazyFS are left out")
	flag.StringVar(&o.run, "run", "", "only scenarios whose name matches this regular expression, instead of the sample")
	flag.StringVar(&o.plant, "plant", "", "plant this bug of internal/base/faultinject (drop-event, local-read, …) in every member, and succeed only if the suite finds it")
	flag.BoolVar(&o.mixed, "mixed", false, "run the first member of each cluster from the last release, and leave out the scenarios with one member")
	flag.IntVar(&o.runs, "runs", sample.Pick(1, 3), "judged runs of each scenario")
	flag.IntVar(&o.tries, "tries", 4, "runs for one that is judged: those with too little traffic are made again")
	flag.BoolVar(&o.keep, "keep", false, "keep the working directory and print its name")
	flag.DurationVar(&o.timeout, "timeout", 10*time.Minute, "bound on one run")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, o); err != nil {
		fmt.Fprintln(os.Stderr, "robustness:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, o options) error {
	list, err := readList(o.list)
	if err != nil {
		return err
	}
	if o.plant != "" && o.run == "" {
		return errors.New("-plant needs -run, which selects the scenarios that must find the bug")
	}
	pick, err := regexp.Compile(o.run)
	if err != nil {
		return fmt.Errorf("-run: %w", err)
	}
	dir, err := os.MkdirTemp("", "holdfast-robustness-")
	if err != nil {
		return err
	}
	if o.keep {
		fmt.Println("working directory:", dir)
	} else {
		defer os.RemoveAll(dir)
	}
	if o.results == "" && o.plant != "" {
		o.results = filepath.Join(dir, "results") // The failure is expected, so its report is not kept.
	}
	if o.results == "" {
		if o.results, err = os.MkdirTemp("", "holdfast-robustness-results-"); err != nil {
			return err
		}
	}
	if o.results, err = filepath.Abs(o.results); err != nil {
		return err
	}
	b := &bench{dir: dir, results: o.results, lazyfs: o.lazyfs, plant: o.plant}
	if o.mixed {
		b.mixed = lastRelease
	}
	if err := b.prepare(ctx, o.source); err != nil {
		return err
	}
	if o.plant != "" {
		return b.findPlanted(ctx, slices.DeleteFunc(list, func(s scenario) bool { return !pick.MatchString(s.name) }), o)
	}

	var table []*tally
	for _, s := range list {
		if !pick.MatchString(s.name) {
			continue
		}
		t := &tally{scenario: s}
		table = append(table, t)
		switch {
		case s.kind == kindOut:
			t.out = s.reason
		case o.run == "" && !sample.Full() && s.kind != kindGate:
			t.out = "only at the full size"
		case o.mixed && !s.clustered():
			t.out = "one member cannot be mixed"
		case s.lazyfs() && o.lazyfs == "":
			t.out = "no -lazyfs given"
		default:
			b.repeat(ctx, t, o)
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
	}
	if len(table) == 0 {
		return errors.New("no scenario matches")
	}
	return report(os.Stdout, table, b.results)
}

// repeat runs a scenario until it has been judged often enough.
func (b *bench) repeat(ctx context.Context, t *tally, o options) {
	for range o.runs {
		for range o.tries {
			r := b.once(ctx, t.scenario, o.timeout)
			t.add(r)
			fmt.Printf("%-10s %6.1fs  %s  %s  snapshot %v\n", r.outcome, r.took.Seconds(), t.scenario.name, r.failpoint, r.snapshot)
			if r.outcome == failed {
				fmt.Println(r.why)
				fmt.Println("rerun:", rerun(t.scenario, o))
			}
			if r.outcome != idle || ctx.Err() != nil {
				break
			}
		}
		if ctx.Err() != nil {
			return
		}
	}
}

// rerun returns the command that repeats a scenario. The suite has no seed, so it takes several runs.
func rerun(s scenario, o options) string {
	command := fmt.Sprintf("go -C test/compat/robustness run . -run '^%s$' -runs 3", s.name)
	if o.mixed {
		command += " -mixed"
	}
	if s.lazyfs() {
		command += fmt.Sprintf(" -lazyfs %q", o.lazyfs)
	}
	return command
}

// findPlanted returns an error unless a checker rejects the history of one of the scenarios.
func (b *bench) findPlanted(ctx context.Context, list []scenario, o options) error {
	if len(list) == 0 {
		return errors.New("no scenario matches")
	}

	for range o.tries {
		for _, s := range list {
			r := b.once(ctx, s, o.timeout)
			if ctx.Err() != nil {
				return ctx.Err()
			}

			fmt.Printf("%-10s %6.1fs  %s\n%s\n", r.outcome, r.took.Seconds(), s.name, r.why)
			if r.violated() {
				fmt.Printf("planted bug found: %s by %s\n", o.plant, s.name)
				return nil
			}
		}
	}
	return fmt.Errorf("no checker has found the planted bug %s in %d tries", o.plant, o.tries)
}

package main

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/record"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

type options struct {
	binary, against, etcd, consul, worlds, replay string
	seed                                          uint64
	cases                                         int
	stop                                          bool
	shrink                                        time.Duration
}

func main() {
	var o options
	flag.StringVar(&o.binary, "binary", "", "the holdfast binary (default: HOLDFAST_BIN, or built from the working tree)")
	flag.StringVar(&o.against, "against", "holdfast", "the program to check against the model: holdfast, etcd or consul")
	flag.StringVar(&o.etcd, "etcd", "", "the etcd binary, for -against etcd (default: built from its Go module)")
	flag.StringVar(&o.consul, "consul", "consul", "the binary of Consul 1.7.3, for -against consul")
	flag.StringVar(&o.worlds, "world", "", "only these, comma-separated: plain, names, jwt, secured, passwords, listeners, acl-deny, acl-deny-list, acl-allow, acl-allow-list, acl-deny-tokens, subjects, subjects-consul")
	flag.StringVar(&o.replay, "replay", "", "a JSON list of cases, as a difference prints them; needs one -world")
	flag.Uint64Var(&o.seed, "seed", uint64(sample.Seed()), "the same seed makes the same cases")
	flag.IntVar(&o.cases, "cases", 0, "cases in all worlds together (default: a sample for each world)")
	flag.DurationVar(&o.shrink, "shrink", 30*time.Second, "time to shorten one difference")
	flag.BoolVar(&o.stop, "stop", false, "end a world at its first difference")
	flag.Parse()
	if err := run(o); err != nil {
		fmt.Fprintln(os.Stderr, "oracle:", err)
		os.Exit(1)
	}
}

// program returns the path of the binary to check.
func (o options) program(t testkit.TB) string {
	name, known := map[string]string{"holdfast": o.binary, "etcd": o.etcd, "consul": o.consul}[o.against]
	switch {
	case !known:
		t.Fatalf("-against must be holdfast, etcd or consul")
	case name == "" && o.against == "etcd":
		return clustertest.EtcdProgram(t, "etcd")
	case name == "" && o.against == "holdfast":
		return clustertest.Link(t, clustertest.Binary(t), o.against)
	}
	return clustertest.Link(t, name, o.against)
}

func newRunner(w world, binary string, o options) *runner {
	return &runner{world: w, binary: binary, seed: o.seed, shrink: o.shrink, tally: map[string]int{}, skip: map[string]bool{}}
}

// casesIn returns the number of cases for a world, which has the index i among n.
func (o options) casesIn(world string, i, n int) int {
	switch {
	case o.cases > 0:
		return (o.cases + i) / n
	case sample.Full() && sample.Duration() == 0:
		return 8000
	case slices.Contains(aclSettings, world): // These worlds must find the planted weaknesses.
		return enoughCases / len(aclSettings)
	}
	return 1500
}

// totals counts the results of all seeds.
type totals struct{ cases, worlds, differences int }

// run plays one seed. In an open-ended search, it plays further seeds until one has a difference.
func run(o options) error {
	var scope testkit.Scope
	defer scope.Close()
	var binary string
	if err := scope.Try(func() { binary = o.program(&scope) }); err != nil {
		return err
	}

	var sum totals
	begun := time.Now()
	err := playSeed(o, binary, &sum)
	for err == nil && o.replay == "" && time.Since(begun) < sample.Duration() {
		o.seed++
		err = playSeed(o, binary, &sum)
	}

	if o.against == "holdfast" && sum.cases > 0 {
		record.Figure(&scope, "authorization", "%d generated requests in %d server configurations showed %d differences from the model.", sum.cases, sum.worlds, sum.differences)
	}
	return err
}

// playSeed plays the chosen worlds concurrently, and adds their results to sum.
func playSeed(o options, binary string, sum *totals) error {
	var chosen []*runner
	var withACLs []*aclRunner
	play := map[*runner]func() error{}
	choose := func(r *runner, run func() error) bool {
		if o.worlds != "" && !slices.Contains(strings.Split(o.worlds, ","), r.world.name) {
			return false
		}
		chosen, play[r] = append(chosen, r), run
		return true
	}
	for _, w := range worlds(o.against == "etcd") {
		if r := newRunner(w, binary, o); o.against != "consul" {
			choose(r, r.run)
		}
	}
	if o.against == "holdfast" {
		listeners := &listenerRunner{runner: newRunner(world{name: "listeners", flavour: flavour{secured: true}}, binary, o), clients: map[string]*http.Client{}}
		choose(listeners.runner, listeners.run)
	}
	for _, r := range aclWorlds(binary, o) {
		if o.against != "etcd" && choose(r.runner, func() error { return r.session(r.run) }) {
			withACLs = append(withACLs, r)
		}
	}
	switch {
	case len(chosen) == 0:
		return fmt.Errorf("-world names no world of %s", o.against)
	case o.replay != "" && len(chosen) == 1 && len(withACLs) == 1:
		return withACLs[0].again(o.replay)
	case o.replay != "":
		return again(chosen, o.replay)
	}
	begun := time.Now()
	var wait sync.WaitGroup
	errs := make([]error, len(chosen))
	for i, r := range chosen {
		r.cases = o.casesIn(r.world.name, i, len(chosen))
		r.most = 8
		if o.stop {
			r.most = 1
		}
		wait.Go(func() {
			errs[i] = play[r]()
			r.took = time.Since(begun)
		})
	}
	wait.Wait()

	missed := reportVariants(withACLs)
	if sample.Duration() > 0 {
		missed = nil // Among many seeds, one misses a weakness by chance.
	}
	return errors.Join(report(o, chosen, errs, time.Since(begun), sum), missed)
}

func report(o options, chosen []*runner, errs []error, took time.Duration, sum *totals) error {
	differences, total := 0, 0
	for i, r := range chosen {
		fmt.Printf("%-15s %7d cases in %s, %d comparisons of the whole state", r.world.name, r.played, r.took.Round(time.Second), r.audits)
		for _, k := range sortedNames(r.tally) {
			fmt.Printf(", %d %s", r.tally[k], k)
		}
		fmt.Println()
		for _, f := range r.reports {
			differences++
			fmt.Printf("%srerun: %s\n\n", f, r.rerun(f, o.against))
		}
		if errs[i] != nil {
			return errs[i]
		}
		total += r.played
	}
	fmt.Printf("%d cases, seed %d, against %s: %d differences, %s\n", total, o.seed, o.against, differences, took.Round(time.Second/10))
	sum.cases += total
	sum.worlds = len(chosen)
	sum.differences += differences
	if differences > 0 {
		return fmt.Errorf("%d differences", differences)
	}
	return nil
}

// again plays cases that somebody has kept.
func again(chosen []*runner, text string) error {
	var cases []Case
	if len(chosen) != 1 {
		return fmt.Errorf("-replay needs one -world")
	}
	if err := json.Unmarshal([]byte(text), &cases); err != nil {
		return err
	}
	r := chosen[0]
	l, err := r.lane()
	if err != nil {
		return err
	}
	defer r.server.scope.Close()
	n, d := l.replay(cases)
	if d != "" {
		return fmt.Errorf("case %d: %s", n, d)
	}
	fmt.Printf("%d cases, no difference\n", n)
	return nil
}

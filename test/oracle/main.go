package main

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"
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
	flag.StringVar(&o.binary, "binary", "", "the holdfast binary (required with -against holdfast)")
	flag.StringVar(&o.against, "against", "holdfast", "the program to check against the model: holdfast, etcd or consul")
	flag.StringVar(&o.etcd, "etcd", "", "the etcd binary, for -against etcd (default: built from its Go module)")
	flag.StringVar(&o.consul, "consul", "consul", "the binary of Consul 1.7.3, for -against consul")
	flag.StringVar(&o.worlds, "world", "", "only these, comma-separated: plain, names, jwt, secured, house, acl-deny, acl-deny-list, acl-allow, acl-allow-list, acl-deny-tokens, subjects, subjects-consul")
	flag.StringVar(&o.replay, "replay", "", "a JSON list of cases, as a difference prints them; needs one -world")
	flag.Uint64Var(&o.seed, "seed", 1, "the same seed makes the same cases")
	flag.IntVar(&o.cases, "cases", 100_000, "cases in all worlds together")
	flag.DurationVar(&o.shrink, "shrink", 30*time.Second, "time to shorten one difference")
	flag.BoolVar(&o.stop, "stop", false, "end a world at its first difference")
	flag.Parse()
	if err := run(o); err != nil {
		fmt.Fprintln(os.Stderr, "oracle:", err)
		os.Exit(1)
	}
}

// program returns the path of the binary to check. It may build the binary in dir.
func (o options) program(dir string) (string, error) {
	switch {
	case o.against == "consul":
		path, err := exec.LookPath(o.consul)
		if err != nil {
			return "", fmt.Errorf("-consul must name the binary of Consul 1.7.3: %w", err)
		}
		return filepath.Abs(path)
	case o.against == "etcd" && o.etcd != "":
		return filepath.Abs(o.etcd)
	case o.against == "etcd":
		binary := filepath.Join(dir, "etcd")
		if out, err := exec.Command("go", "-C", "compat/etcd", "build", "-o", binary, "go.etcd.io/etcd/server/v3").CombinedOutput(); err != nil {
			return "", fmt.Errorf("building etcd (from the directory test): %w\n%s", err, out)
		}
		return binary, nil
	case o.against != "holdfast":
		return "", errors.New("-against must be holdfast, etcd or consul")
	case o.binary == "":
		return "", errors.New("-binary is required")
	}
	return filepath.Abs(o.binary)
}

func newRunner(w world, binary string, o options) *runner {
	return &runner{world: w, binary: binary, seed: o.seed, shrink: o.shrink, tally: map[string]int{}, skip: map[string]bool{}}
}

func run(o options) error {
	dir, err := os.MkdirTemp("", "holdfast-oracle-build-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	binary, err := o.program(dir)
	if err != nil {
		return err
	}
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
		house := &houseRunner{runner: newRunner(world{name: "house", flavour: flavour{secured: true}}, binary, o), clients: map[string]*http.Client{}}
		choose(house.runner, house.run)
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
		r.cases, r.most = (o.cases+i)/len(chosen), 8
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
	return errors.Join(report(o, chosen, errs, time.Since(begun)), missed)
}

func report(o options, chosen []*runner, errs []error, took time.Duration) error {
	differences, total := 0, 0
	for i, r := range chosen {
		fmt.Printf("%-15s %7d cases in %s, %d looks at all that there is", r.world.name, r.played, r.took.Round(time.Second), r.audits)
		for _, k := range sortedNames(r.tally) {
			fmt.Printf(", %d %s", r.tally[k], k)
		}
		fmt.Println()
		for _, f := range r.reports {
			differences++
			fmt.Println(f)
		}
		if errs[i] != nil {
			return errs[i]
		}
		total += r.played
	}
	fmt.Printf("%d cases, seed %d, against %s: %d differences, %s\n", total, o.seed, o.against, differences, took.Round(time.Second/10))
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
	defer r.server.stop()
	n, d := l.replay(cases)
	if d != "" {
		return fmt.Errorf("case %d: %s", n, d)
	}
	fmt.Printf("%d cases, no difference\n", n)
	return nil
}

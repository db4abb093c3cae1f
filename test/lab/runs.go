package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/testutil/sample"
)

// A run is a series of command lines of the laboratory, which are its steps. `make verify` runs the
// steps of the gate, and `make search` the full ones.
type run struct {
	name       string
	gate, full []string
	// openEnded runs repeat their steps with new seeds for the time of sample.Duration.
	openEnded bool
}

func runs() []run {
	const (
		longFaults = "-faults cut-long,large,kill-snapshot"
		sites      = "-members 7 -sites 3 "
		kills      = "-server holdfast-etcd -fleet 0 "
		soaking    = "-soak -server image -clients 6 -pause 30ms "
	)
	planted := []string{
		"-plant skip-sync -fleet 0 -for 1m -round 3s -faults power-all",
		"-plant local-read -fleet 0 -for 1m -round 3s -faults cut-leader",
		"-plant drop-event -fleet 0 -for 1m -round 3s -faults compact",
		// A reset must meet a proposal in flight, which is rare without the sites' round trips.
		"-plant repropose -fleet 0 -for 2m -round 8s -faults reset-all -sites 3 -latency-samples 1",
		"-plant poison -fleet 0 -each 2 -lasting 1s -faults poison,kill-all",
	}
	elections := []string{"-elections 1"}
	return []run{
		{
			name: "ordinary",
			gate: []string{"-each 1 -lasting 3s -faults -cut-long,-large,-kill-snapshot -fleet 100 -fleet-connections 25"},
			// The steps are short, so that the gate can afford to repeat one that has failed.
			full:      []string{"-for 5m", "-for 5m -members 5", "-for 5m -server holdfast-etcd"},
			openEnded: true,
		},
		{
			name: "long",
			gate: []string{"-each 1 -lasting 40s " + longFaults + " -snapshot-mb 20 -delete-keys 40000 -fleet 500 -fleet-connections 125"},
			full: []string{"-each 1 " + longFaults + ",restart", "-each 1 " + longFaults + ",restart -server mixed"},
		},
		{
			name:      "mixed",
			gate:      []string{"-server mixed -for 40s -faults kill-leader,power-all,cut-leader,replace,transfer,restart"},
			full:      []string{"-server mixed -for 5m"},
			openEnded: true,
		},
		{
			name: "sites",
			gate: []string{sites + "-each 1 -lasting 3s -faults site-,cut-ring -latency-samples 10 -fleet 100 -fleet-connections 25"},
			full: []string{sites + "-server holdfast,etcd -faults site-,kill-leader,kill-one,kill-majority,kill-all,restart,transfer"},
		},
		{
			name: "kills",
			gate: []string{kills + "-members 1 -each 2 -faults kill-one,kill-starting,kill-compacting"},
			full: []string{
				kills + "-members 1 -each 100 -faults kill-one",
				kills + "-each 100 -faults kill-one",
				kills + "-members 1 -each 40 -faults kill-starting,kill-compacting",
				kills + "-each 14 -faults kill-snapshot -snapshot-mb 30",
				kills + "-each 30 -faults pause-leader",
			},
		},
		{
			name: "soak",
			gate: []string{soaking + "-each 1 -lasting 3s -round 20s"},
			// One long step finds slower leaks than several short ones.
			full:      []string{soaking + "-round 1m -for " + cmp.Or(sample.Duration(), 2*time.Hour).String()},
			openEnded: true,
		},
		{name: "planted", gate: planted, full: planted},
		{name: "elections", gate: elections, full: elections},
	}
}

func runNames() (names []string) {
	for _, r := range runs() {
		names = append(names, r.name)
	}
	return names
}

// shortestStep is the least time for which an open-ended run begins another step.
const shortestStep = 30 * time.Second

// executeRun executes the steps of a run until one fails.
func executeRun(ctx context.Context, name string) error {
	i := slices.Index(runNames(), name)
	if i < 0 {
		return fmt.Errorf("no run is called %q; the runs are %s", name, strings.Join(runNames(), ", "))
	}
	r := runs()[i]
	steps := sample.Pick(r.gate, r.full)
	timed := r.openEnded && sample.Duration() > 0
	if timed {
		steps = r.full
	}

	began := time.Now()
	done := 0
	for ; timed || done < len(steps); done++ {
		args := strings.Fields(steps[done%len(steps)])
		if timed {
			left := sample.Duration() - time.Since(began)
			if left < shortestStep {
				break
			}
			shorten(args, left)
		}
		args = append(args, "-seed", fmt.Sprint(sample.Seed()+int64(done)))

		fmt.Printf("\nstep %d of the run %s: %s\n", done+1, name, strings.Join(args, " "))
		if err := execute(ctx, args); err != nil {
			return err
		}
	}
	fmt.Printf("the run %s has passed: %d steps from seed %d in %.0f s\n", name, done, sample.Seed(), time.Since(began).Seconds())
	return nil
}

// shorten lowers the value of -for in args to limit.
func shorten(args []string, limit time.Duration) {
	value := slices.Index(args, "-for") + 1
	if length, err := time.ParseDuration(args[value]); err == nil && length > limit {
		args[value] = limit.Round(time.Second).String()
	}
}

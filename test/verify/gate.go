package main

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"
)

// checksAtOnce exceeds the cores of a small machine, because most checks spend much of their time
// waiting for timers.
const checksAtOnce = 3

// runGate runs the fixed checks of the selected lanes, and returns nil only if all have passed.
func runGate(ctx context.Context, o options, all []lane) error {
	tasks, err := gateTasks(o, all)
	if err != nil {
		return err
	}
	if o.list {
		return printList(o, tasks)
	}

	// A release attaches verify.md, so only a run of the whole gate may have that name, and the
	// report of an earlier run must not outlast a run that is killed.
	file := "verify.md"
	if o.lane != "" || o.only != "" {
		file = "verify-partial.md"
	}
	if err := os.RemoveAll(filepath.Join(o.root, reportDir, file)); err != nil {
		return err
	}

	rep, err := newReport(o.root, "Gate")
	if err != nil {
		return err
	}
	r := newRunner(o)
	r.adviseOn(tasks)
	if file == "verify.md" && strings.HasSuffix(rep.source, modified) {
		r.printf("the working tree has uncommitted changes, so no release will accept this run's report")
	}

	for _, l := range all {
		if tasks := ofLane(tasks, l.name); len(tasks) > 0 {
			began := time.Now()
			results := r.runTogether(ctx, tasks)
			rep.lanes = append(rep.lanes, laneResult{l.name, time.Since(began), results})
		}
	}
	return rep.publish(o, file)
}

// gateTasks returns the selected checks of the gate, including the cases that a search has found.
func gateTasks(o options, all []lane) ([]task, error) {
	selected, err := selectLanes(o, all)
	if err != nil {
		return nil, err
	}
	found, err := readFound(o.root, all)
	if err != nil {
		return nil, err
	}

	var tasks []task
	for _, l := range selected {
		for _, c := range l.gate {
			tasks = append(tasks, task{l.name, c})
		}
		tasks = append(tasks, ofLane(found, l.name)...)
	}
	return selectTasks(o, tasks)
}

func ofLane(all []task, lane string) (tasks []task) {
	for _, t := range all {
		if t.lane == lane {
			tasks = append(tasks, t)
		}
	}
	return tasks
}

// runTogether runs tasks several at a time, and then those that must run alone.
func (r *runner) runTogether(ctx context.Context, tasks []task) []result {
	// A build would take the cores from the checks that are running.
	for _, t := range tasks {
		_ = r.provide(ctx, t) // run reports the same error
	}

	results := make([]result, len(tasks))
	slots := make(chan struct{}, checksAtOnce)
	var running sync.WaitGroup
	for i, t := range tasks {
		if t.alone {
			continue
		}
		slots <- struct{}{}
		running.Go(func() {
			defer func() { <-slots }()
			results[i] = r.run(ctx, t)
		})
	}
	running.Wait()

	for i, t := range tasks {
		if t.alone {
			results[i] = r.run(ctx, t)
		}
	}
	return results
}

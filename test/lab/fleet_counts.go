package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// awaitImpatient waits until each impatient caller of the fleet has had another answer.
func (lab *laboratory) awaitImpatient(ctx context.Context) error {
	served, want := map[int]bool{}, teams(lab.o.fleet)
	return testkit.PollSlowly(ctx, recoverWithin, func() error {
		report, err := lab.orderFleet(fleetOrder{})
		if err != nil {
			return testkit.Permanent(err)
		}
		for _, team := range report.Served {
			served[team] = true
		}
		if len(served) < want {
			return fmt.Errorf("%d impatient callers of the fleet have been served, want %d", len(served), want)
		}
		return nil
	})
}

// checkCounts checks that the members hold nothing for their callers, which must all have left.
func (lab *laboratory) checkCounts(ctx context.Context) {
	for _, m := range lab.c.all() {
		err := testkit.PollSlowly(ctx, recoverWithin, func() error {
			metrics, err := lab.c.fetch(ctx, m, "/metrics")
			if err != nil {
				return err
			}
			return checkIdle(string(metrics))
		})
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			lab.wrong("leak", fmt.Sprintf("after all clients have left %s: %v", m.Name, err))
			continue
		}
		lab.tally("members whose counts returned to zero", 1)
	}
}

// checkIdle returns an error for each count of a member's metrics that is missing or not zero.
func checkIdle(metrics string) (err error) {
	values := map[string]string{}
	for line := range strings.Lines(metrics) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		values[name] = value
	}

	for _, name := range []string{
		"holdfast_answers_bytes", "holdfast_answers_waiting", "holdfast_turns_running", "holdfast_turns_waiting",
		"etcd_debugging_mvcc_watcher_total",
	} {
		if n, parseErr := strconv.ParseFloat(values[name], 64); parseErr != nil || n != 0 {
			err = errors.Join(err, fmt.Errorf("%s is %q, want 0", name, values[name]))
		}
	}
	return err
}

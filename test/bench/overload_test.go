package main

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestOverloadVerdicts(t *testing.T) {
	r := results{Samples: []sample{
		{Workload: "busy-lists", Server: etcdMTLS, Answers: 100, Exited: 1},
		{Workload: "busy-lists", Server: holdfast, Answers: 499, P99: 250, MiB: 513, Elections: 1},
		{Workload: "busy-logins", Server: holdfast, Answers: 800, Seconds: 100, HashRate: 16},
		{Workload: "busy-programs", Server: holdfast, Answers: 64, CPUSeconds: 40, HashRate: 16},
	}}
	confined := results{Confined: true, Samples: []sample{{Workload: "busy-idle-confined", Server: holdfast, Answers: 1999, CPUSeconds: 1}}}
	section := r.section() + confined.section()
	for _, want := range []string{
		"| `busy-lists`: 2,000 callers retry lists | etcd | 0 | 0 | 0 | 0 |\n|  | Holdfast | 250 | 0 | 513 | 0 |",
		"| quiet p99, ms | at most 250 | all | met |",
		"| at most 512 | all | `busy-lists`: **missed**. Otherwise met |",
		"| `busy-lists`: elections | 0 | 1 |  |",
		"| elections | 0 in every round | all | `busy-lists`: **missed**. Otherwise met |",
		"| `busy-lists`: members that exited | 1 | 0 |  |",
		"| members that exited | 0 in every round | all | met |",
		"| 100 | 499 | 4.99 |", "| ratio of at least 5 | `busy-lists` | `busy-lists`: **missed** |",
		"| 800 |  |", "| 800 in every round | `busy-logins` | met |",
		"| 0.500 |  |", "| at least 0.667 | `busy-logins` | `busy-logins`: **missed** |",
		"| 0.100 |  |", "| `busy-programs` | `busy-programs`: **missed** |",
		"### Overload (confined)",
		"| 1,999 |  |", "| 2,000 in every round | all | `busy-idle-confined`: **missed** |",
		"| 1.50 | all | `busy-idle-confined`: not measured |",
	} {
		if !strings.Contains(section, want) {
			t.Errorf("the page lacks %q", want)
		}
	}
	if strings.Contains(section, "`busy-logins`: elections") {
		t.Error("the page lists a count that is 0 in every round, want it omitted")
	}
	for _, want := range []string{"figure overload: **Missed.**", "elections in `busy-lists`", "a p99 of 250 ms, 513 MiB", "judged: 3\n"} {
		if got := r.guarantee(); !strings.Contains(got, want) {
			t.Errorf("the guarantee is %q, want %q in it", got, want)
		}
	}
	if t.Failed() {
		t.Log(section)
	}
}

func TestGuaranteeRunsSevenWorkloadsOnHoldfast(t *testing.T) {
	t.Setenv("HOLDFAST_FULL", "")
	b := completeRun(t, results{})
	b.guarantee = true
	testkit.Check(t, b.validate())

	groups, err := selectGroups(b.results.groups(), b.rows, false)
	testkit.Check(t, err)
	if len(groups) != 7 || b.rounds != 1 || b.servers != holdfast {
		t.Errorf("got %d workloads and %d rounds on %s, want 7 workloads and 1 round on holdfast", len(groups), b.rounds, b.servers)
	}
}

func TestWildcardsSelectConfinedWorkloads(t *testing.T) {
	for rows, want := range map[string]int{"busy-idle": 1, "busy-*": 6, "*busy-*": 9} {
		if groups, err := selectGroups(overloadWorkloads(true), rows, false); err != nil || len(groups) != want {
			t.Errorf("%s selects %d workloads with the error %v, want %d", rows, len(groups), err, want)
		}
	}
}

func TestFleetEndsWhenDoneOrStalled(t *testing.T) {
	after := func(d time.Duration) attempt {
		return func(ctx context.Context) error {
			pause(ctx, d)
			return ctx.Err()
		}
	}
	refused := func(context.Context) error { return errors.New("refused") }
	for _, c := range []struct {
		command string
		clients []attempt
		want    outcome
	}{
		{resumeIdle, []attempt{after(time.Second), after(2 * time.Second)}, outcome{2, 2}},
		{resumeIdle, []attempt{after(time.Second), refused}, outcome{1, 60}},
		{retryLists, []attempt{after(700 * time.Millisecond), after(2 * time.Second)}, outcome{85, 60}},
		{login, append(slices.Repeat([]attempt{after(0)}, 20), after(6*time.Second)), outcome{20, 20}},
	} {
		synctest.Test(t, func(t *testing.T) {
			if got := (fleet{Command: c.command, Length: time.Minute}).run(t.Context(), c.clients); got != c.want {
				t.Errorf("%s: got %+v, want %+v", c.command, got, c.want)
			}
		})
	}
}

func TestOwnCgroup(t *testing.T) {
	if dir, err := ownCgroup("3:cpuset:/a\n2:cpu,cpuacct:/b\n0::/c\n", "cpu"); dir != "/sys/fs/cgroup/cpu/b" {
		t.Errorf("got %q, %v, want /sys/fs/cgroup/cpu/b", dir, err)
	}
	if dir, err := ownCgroup("0::/c\n", "memory"); err == nil {
		t.Errorf("got %q with only version 2, want an error", dir)
	}
}

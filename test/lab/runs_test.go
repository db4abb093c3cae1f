package main

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"
)

// scheduleOf returns the schedule of a step.
func scheduleOf(t *testing.T, step string, seed int) []fault {
	t.Helper()
	o, err := parse(strings.Fields(fmt.Sprint(step, " -seed ", seed)))
	check(t, err)
	schedule, err := o.faultsToInject()
	check(t, err)
	return schedule
}

func TestGateInjectsEveryKindOfFault(t *testing.T) {
	// Only -each guarantees that a fault takes place.
	certain := map[string]bool{}
	overlaps := false
	for _, r := range runs() {
		for n, step := range r.gate {
			for _, f := range scheduleOf(t, step, 1+n) {
				certain[f.Kind] = certain[f.Kind] || strings.Contains(step, "-each")
				overlaps = overlaps || f.Also != "" && !strings.Contains(step, "-plant")
			}
		}
	}

	for _, k := range traits() {
		if !certain[k.kind] {
			t.Errorf("no run of the gate is certain to inject %s", k.kind)
		}
	}
	if !overlaps {
		t.Error("no fault of the gate overlaps with another")
	}
}

func TestEveryFullStepHasFaults(t *testing.T) {
	for _, r := range runs() {
		for _, step := range r.full {
			if len(scheduleOf(t, step, 1)) == 0 {
				t.Errorf("%q has no faults", step)
			}
			if r.openEnded && !strings.Contains(step, "-for ") {
				t.Errorf("%q has no -for that a search could shorten", step)
			}
		}
	}
}

func TestRepeatedFaultHasItsShortestAndLongestTime(t *testing.T) {
	schedule := scheduleOf(t, "-each 30 -faults pause-leader", 1)
	if len(schedule) != 30 || schedule[0].For != 100*time.Millisecond || schedule[1].For != 30*time.Second {
		t.Errorf("got %v, want 30 pauses that begin with 100 ms and 30 s", schedule)
	}
}

func TestLastStepIsShortened(t *testing.T) {
	for limit, want := range map[time.Duration]string{time.Hour: "5m", 90 * time.Second: "1m30s"} {
		args := []string{"-members", "5", "-for", "5m"}
		shorten(args, limit)
		if !slices.Equal(args, []string{"-members", "5", "-for", want}) {
			t.Errorf("with %v left, got %v, want -for %s", limit, args, want)
		}
	}
}

func TestPlantedBugMustCauseItsOwnViolation(t *testing.T) {
	for _, c := range []struct {
		plant string
		r     result
		want  error
	}{
		{"repropose", result{Violations: 1, Doubled: 1}, nil},
		{"repropose", result{Violations: 1, Other: 1}, errFound},
		{"repropose", result{}, errFound},
		{"poison", result{}, nil},
		{"poison", result{Fell: []string{"m1"}}, errFound},
	} {
		if err := (options{plant: c.plant}).verdict([]result{c.r}); !errors.Is(err, c.want) {
			t.Errorf("%s with %+v: got %v, want %v", c.plant, c.r, err, c.want)
		}
	}
}

func TestSlowRecoveryIsAMiss(t *testing.T) {
	for seconds, want := range map[float64]bool{1.5: false, 2.5: true} {
		figures := &figureLog{out: io.Discard}
		r := result{Frozen: outages{seconds}}
		r.figures(figures)
		if figures.missed != want {
			t.Errorf("a recovery in %v s is a miss: %t, want %t", seconds, figures.missed, want)
		}
	}
}

package main

import (
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

func TestMain(m *testing.M) {
	exitAfterFleet()
	os.Exit(m.Run())
}

func TestFleetDetectsMissedAndRepeatedEvents(t *testing.T) {
	put := func(key int, revision, version int64) *mvccpb.Event {
		return &mvccpb.Event{Kv: &mvccpb.KeyValue{Key: []byte(fleetKey(key)), Value: []byte("v"), ModRevision: revision, Version: version}}
	}
	listed := []*mvccpb.KeyValue{put(serialKey, 2, 1).Kv, put(1, 2, 1).Kv, put(2, 2, 1).Kv}
	deletion := &mvccpb.Event{Type: mvccpb.DELETE, Kv: &mvccpb.KeyValue{Key: []byte(fleetKey(2)), ModRevision: 20}}
	first := []*mvccpb.Event{put(serialKey, 10, 2), put(1, 10, 2)}
	second := []*mvccpb.Event{put(serialKey, 20, 3), put(3, 20, 1), deletion}
	for name, test := range map[string]struct {
		events []*mvccpb.Event
		want   string
	}{
		"all events":             {slices.Concat(first, second), ""},
		"a missed revision":      {second, "missed an event"},
		"a missed serial":        {first[1:], "missed an event"},
		"a missed deletion":      {slices.Concat(first, second[:2]), "another client had"},
		"a repeated revision":    {slices.Concat(first, second, first), "revision 10 after revision 20"},
		"a repeated event":       {slices.Concat(first, first[1:]), "twice"},
		"an event from the list": {[]*mvccpb.Event{put(1, 2, 1)}, "revision 2 after revision 5"},
	} {
		f := newFleet()
		var final, c cache
		check(t, final.load(25, []*mvccpb.KeyValue{second[0].Kv, first[1].Kv, second[1].Kv}))
		check(t, f.compare(final.prefixState))
		check(t, c.load(5, listed))
		err := c.apply(test.events, f.compare)
		if test.want == "" && (err != nil || c.prefixState != final.prefixState) {
			t.Errorf("%s: got %v and the state %v, want no error and the state %v of a list", name, err, c.prefixState, final.prefixState)
		}
		if test.want != "" && (err == nil || !strings.Contains(err.Error(), test.want)) {
			t.Errorf("%s: got %v, want an error with %q", name, err, test.want)
		}
	}
}

func TestLeftoverOrMissingCountIsALeak(t *testing.T) {
	const idle = `holdfast_answers_bytes 0
holdfast_answers_waiting 0
holdfast_turns_running 0
holdfast_turns_waiting 0
etcd_debugging_mvcc_watcher_total 0
`
	check(t, checkIdle(idle))

	for line := range strings.Lines(idle) {
		name := strings.Fields(line)[0]
		for _, changed := range []string{"", name + " 1.048576e+06\n"} {
			err := checkIdle(strings.Replace(idle, line, changed, 1))
			if err == nil || !strings.Contains(err.Error(), name) {
				t.Errorf("with the line %q: got %v, want an error that names %s", changed, err, name)
			}
		}
	}
}

func TestFaultExplainsOnlyTheElectionsInItsWindow(t *testing.T) {
	var lab laboratory
	for _, window := range []struct {
		faults    []string
		term      uint64
		elections int
		cause     string
	}{
		{nil, 2, 0, ""},
		{[]string{"kill-leader", "compact", "transfer"}, 4, 2, "kill-leader+transfer"},
		{nil, 5, 1, noFault},
		{[]string{"pause-one"}, 5, 0, ""},
		{[]string{"clock-step", "cut-answers"}, 6, 1, noFault},
	} {
		for _, kind := range window.faults {
			lab.noteFault(kind)
		}
		if elections, cause := lab.terms.advance(window.term); elections != window.elections || cause != window.cause {
			t.Errorf("term %d after %v: got %d elections by %q, want %d by %q", window.term, window.faults, elections, cause, window.elections, window.cause)
		}
	}
}

func TestRecoveryEndsTheExcuseForALostLease(t *testing.T) {
	var f interference
	before := time.Now()
	f.begin()()
	if f.drained(); !f.since(before.Add(-time.Millisecond)) || f.since(time.Now()) {
		t.Error("a fault must excuse a lease that was last renewed before the recovery, and no lease that was renewed after it")
	}
}

func TestOnlyTheCurrentBuildHasAFleetByDefault(t *testing.T) {
	for o, want := range map[options]bool{
		{servers: "holdfast"}: true, {servers: "holdfast, holdfast-etcd"}: true,
		{servers: "mixed"}: false, {servers: "holdfast,etcd"}: false, {servers: "holdfast", elections: 1}: false,
	} {
		if got := o.hasFleetByDefault(); got != want {
			t.Errorf("-server %s -elections %d has a fleet: %t, want %t", o.servers, o.elections, got, want)
		}
	}
}

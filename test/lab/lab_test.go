package main

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/test/history"
)

// TestClusterSurvivesShortSchedule breaks a real cluster for some seconds: kills, a cut, and the power of all members at once.
func TestClusterSurvivesShortSchedule(t *testing.T) {
	if err := able(); err != nil {
		t.Skip("the laboratory cannot run here: ", err)
	}
	if !clustertest.InNamespaces(t) {
		return
	}
	o := options{server: "holdfast-etcd", binary: clustertest.Binary(t), members: 3, clients: 6, fleet: 20, fleetConnections: 10, length: time.Hour, round: time.Hour, pause: 20 * time.Millisecond, seed: 1, out: t.TempDir()}
	schedule := []fault{
		{At: 0, Kind: "kill-leader", For: 200 * time.Millisecond, Seed: 1},
		{At: 2 * time.Second, Kind: "power-all", For: 100 * time.Millisecond, Seed: 2},
		{At: 3 * time.Second, Kind: "cut-leader", For: 2 * time.Second, Seed: 3},
		{At: 5 * time.Second, Kind: "kill-starting", For: 200 * time.Millisecond, Seed: 4},
		{At: 6 * time.Second, Kind: "kill-compacting", Seed: 5},
	}
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute) // The schedule ends the run, unless it hangs.
	defer cancel()
	r, err := o.one(ctx, schedule)
	if err != nil {
		t.Fatal(err)
	}
	r.print(os.Stdout)
	if r.bad() {
		t.Error("the run found violations, want none")
	}
	if r.total() != len(schedule) || r.PowerCuts != 3 || r.Hashes != 1 || r.Operations["answered"] < 50 || r.Events < 20 || r.Judged["linearizable reads"] == 0 {
		t.Errorf("got %+v, want 5 faults, 3 power cuts, 1 comparison, 50 responses, 20 events and a linearizable read", r)
	}
	if r.Judged["converged clients of the fleet"] != o.fleet || r.Fleet.Counts["resumed watches"] == 0 || len(r.Elections) == 0 {
		t.Errorf("got the fleet %+v and the elections %v, want %d converged clients, a resumed watch and an election", r.Fleet, r.Elections, o.fleet)
	}
	for _, what := range []string{"stalled readers", "abandoned watches", "impatient lists"} {
		if r.Fleet.Counts[what] == 0 {
			t.Errorf("the fleet had no %s", what)
		}
	}
	if got := r.Judged["members whose counts returned to zero"]; got != o.members {
		t.Errorf("the counts of %d members returned to zero, want %d", got, o.members)
	}
}

// small is a history of a writer and a watch of all keys.
func small() history.History {
	put := func(n int64, v string) history.Operation {
		return history.Operation{Client: 1, Call: 100 * n, Return: 100*n + 50, Outcome: history.Answered,
			Request: history.Request{Kind: history.Put, Key: "k", Value: v}, Response: history.Response{Kind: history.Put, Revision: n}}
	}
	event := func(n int64, v string) history.WatchResponse {
		return history.WatchResponse{Time: 100*n + 60, Revision: n, Events: []history.Event{{Type: history.PutEvent, KV: history.KV{Key: "k", Value: v, Create: 2, Mod: n, Version: n - 1}}}}
	}
	return history.History{End: 2000, Operations: []history.Operation{put(2, "a"), put(3, "b"), put(4, "c")},
		Watches: []history.Watch{{Client: 2, Key: allKeys[0], End: allKeys[1], Start: 2, Opened: 1, Created: 1, Responses: []history.WatchResponse{event(2, "a"), event(3, "b"), event(4, "c")}}}}
}

// TestCorruptHistoryIsDetected checks the ledger and the checkers with faults in a valid history.
func TestCorruptHistoryIsDetected(t *testing.T) {
	judge := func(h history.History) (r result) {
		r = newResult()
		for _, v := range append(r.count(h, nil), history.Check(h, history.Options{}).Violations...) {
			r.add(v)
		}
		return r
	}
	if r := judge(small()); r.bad() || r.Events != 3 {
		t.Fatalf("a good history: %+v", r)
	}
	for name, c := range map[string]struct {
		corrupt func(*history.History)
		shows   func(result) bool
	}{
		"an event is missing": {func(h *history.History) { h.Watches[0].Responses = slices.Delete(h.Watches[0].Responses, 1, 2) }, func(r result) bool { return r.Lost == 1 && r.WatchGaps > 0 }},
		"a write is there twice": {func(h *history.History) {
			again := h.Watches[0].Responses[0]
			again.Events = slices.Clone(again.Events)
			again.Events[0].KV.Mod, again.Events[0].KV.Version, again.Revision, again.Time = 5, 4, 5, 600
			h.Watches[0].Responses = append(h.Watches[0].Responses, again)
		}, func(r result) bool { return r.Doubled == 1 }},
		"a read is stale": {func(h *history.History) {
			h.Operations = append(h.Operations, history.Operation{Client: 3, Call: 700, Return: 710, Outcome: history.Answered, Request: history.Request{Kind: history.Range, Key: "k"},
				Response: history.Response{Kind: history.Range, Revision: 3, Count: 1, KVs: []history.KV{{Key: "k", Value: "b", Create: 2, Mod: 3, Version: 2}}}})
		}, func(r result) bool { return r.NonLinearizable > 0 }},
	} {
		h := small()
		c.corrupt(&h)
		if r := judge(h); !c.shows(r) {
			t.Errorf("%s, and the laboratory says: %+v", name, r)
		}
	}
}

func TestFiveMinutesIncludeEveryShortFault(t *testing.T) {
	kinds, err := selected("")
	check(t, err)
	for seed := range uint64(100) {
		schedule := plan(seed, kinds, 5*time.Minute)
		for _, k := range kinds {
			if !isLong(k.kind) && !slices.ContainsFunc(schedule, func(f fault) bool { return f.Kind == k.kind }) {
				t.Fatalf("the schedule of seed %d has no %s", seed, k.kind)
			}
		}
	}
}

// TestPlan: same seed, same schedule; a schedule that was written down reads as the same; kinds are chosen as asked.
func TestPlan(t *testing.T) {
	kinds, err := selected("")
	check(t, err)
	one, two := plan(5, kinds, 4*time.Hour), plan(5, kinds, 4*time.Hour)
	if !reflect.DeepEqual(one, two) || len(one) < 300 || reflect.DeepEqual(one, plan(6, kinds, 4*time.Hour)) {
		t.Errorf("%d faults, and they do not depend on the seed alone", len(one))
	}
	met := map[string]bool{}
	for _, f := range one {
		met[f.Kind] = true
		if isLong(f.Kind) && f.Also != "" {
			t.Errorf("%s overlaps with %s, want no second fault", f.Kind, f.Also)
		}
	}
	for _, k := range kinds {
		if !met[k.kind] {
			t.Errorf("four hours have no %s", k.kind)
		}
	}
	var text bytes.Buffer
	check(t, writeSchedule(&text, one))
	read, err := readSchedule(&text)
	check(t, err)
	if !reflect.DeepEqual(one, read) {
		t.Error("a schedule changes by being written down")
	}
	for _, bad := range []string{`{"kind":"earthquake"}`, `{"kind":"kill-one","where":1}`, `{`} {
		if _, err := readSchedule(strings.NewReader(bad)); err == nil {
			t.Errorf("%s is taken for a schedule", bad)
		}
	}
	for list, want := range map[string][]string{"kill-l": {"kill-leader"}, "pause,-pause-one": {"pause-leader", "pause-majority"}, "clock": {"clock-step", "clock-drift"}, "cut-ring": nil} {
		got, err := selected(list)
		check(t, err)
		var names []string
		for _, k := range got {
			names = append(names, k.kind)
		}
		if !slices.Equal(names, want) {
			t.Errorf("-faults %s with three members: %v, want %v", list, names, want)
		}
	}
	if _, err := selected("kil"); err != nil {
		t.Error(err)
	}
	if _, err := selected("earthquake"); err == nil {
		t.Error("a fault that does not exist is chosen")
	}
	if clocks, _ := (options{faults: "clock", members: 3, servers: "etcd"}).choose(); len(clocks) != 0 {
		t.Error("the clock of a server that is not ours is stepped")
	}
	check(t, writeSchedule(io.Discard, one))
}

func TestEachKindIsPlannedOnce(t *testing.T) {
	kinds, err := selected("cut-long,large")
	check(t, err)
	var got []string
	for _, f := range planEach(1, kinds, 1, 0) {
		got = append(got, f.Kind)
	}
	want := []string{"cut-long-dial", "cut-long-followers", "cut-long-leader", "cut-long-one-way", "large-delete", "large-snapshot"}
	if slices.Sort(got); !slices.Equal(got, want) {
		t.Errorf("the schedule has %v, want %v", got, want)
	}
}

func TestOnlySomeFaultsExcuseALostLease(t *testing.T) {
	for kind, want := range map[string]bool{"large-delete": false, "cut-long-dial": false, "kill-leader": false, "cut-answers": true, "pause-leader": true, "kill-all": true} {
		if got := delaysRenewals(kind, 3); got != want {
			t.Errorf("%s excuses a lost lease: %t, want %t", kind, got, want)
		}
	}
	var f interference
	before, end := time.Now(), f.begin()
	if end(); !f.since(before) || f.since(time.Now().Add(drainTime)) {
		t.Error("a fault must excuse a lease that was last renewed before it, and no lease that was renewed long after it")
	}
}

func TestMixedClusterKeepsBothVersions(t *testing.T) {
	h := native{binary: "c", released: "r"}
	for binaries, want := range map[string]string{"": "r", "r": "c", "rc": "c", "rcc": "r", "rcr": "c"} {
		var members []*member
		for _, b := range binaries {
			members = append(members, &member{Host: &clustertest.Host{Binary: string(b)}})
		}
		if got := h.binaryFor(members); got != want {
			t.Errorf("the member after %q runs %q, want %q", binaries, got, want)
		}
	}
}

func TestAdditionalElectionFailsTheComparison(t *testing.T) {
	for kind, want := range map[string]error{"reset-follower": errFound, "reset-leader": nil} {
		if err := compareElections(io.Discard, result{Resets: 1}, result{Resets: 1, Elections: map[string]int{kind: 1}}); !errors.Is(err, want) {
			t.Errorf("an election under %s: got %v, want %v", kind, err, want)
		}
	}
	if compareElections(io.Discard, result{}, result{}) == nil {
		t.Error("runs that reset no connection passed")
	}
}

// selected returns the kinds that -faults selects for three members of Holdfast.
func selected(faults string) ([]trait, error) { return options{faults: faults, members: 3}.choose() }

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

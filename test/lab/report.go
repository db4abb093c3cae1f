package main

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"holdfast.dev/holdfast/internal/testutil/record"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// print writes the figures for people.
func (r *result) print(w io.Writer) {
	fmt.Fprintf(w, "\n%s, %d members, seed %d, %.0f s, %d rounds\n", r.Program, r.Members, r.Seed, r.Seconds, r.Rounds)
	fmt.Fprintf(w, "  faults         %d:", r.total())
	for _, kind := range slices.Sorted(maps.Keys(r.Faults)) {
		fmt.Fprintf(w, " %s %d", kind, r.Faults[kind])
	}
	fmt.Fprintf(w, "\n  operations     %d answered, %d refused, %d with unknown outcome; %d events told by watches of all keys\n", r.Operations["answered"], r.Operations["refused"], r.Operations["unknown"], r.Events)
	printCounts(w, "judged", r.Judged)
	fmt.Fprintf(w, "  power cuts     %d, which took bytes of %d files and names of %d directories that were not synced\n", r.PowerCuts, r.LostFiles, r.LostNames)
	fmt.Fprintf(w, "  members equal  at the end of %d rounds; %d ended by themselves, %d after faults that may do that\n", r.Hashes, len(r.Fell), r.Excused)
	fmt.Fprintf(w, "  VIOLATIONS     %d: lost %d, doubled %d, not linearizable %d, watches %d, other %d; undecided %d\n", r.Violations, r.Lost, r.Doubled, r.NonLinearizable, r.WatchGaps, r.Other, len(r.Undecided))
	for _, text := range append(append(slices.Clone(r.Words), r.Undecided...), r.Fell...) {
		fmt.Fprintf(w, "    %s\n", strings.ReplaceAll(text, "\n", "\n      "))
	}
	fmt.Fprintf(w, "  resets         %d connections\n", r.Resets)
	fmt.Fprintf(w, "  recovery       killed leader: %v; frozen leader: %v\n", r.Killed, r.Frozen)
	if r.Latency != nil {
		r.printSites(w)
	}
	if f := r.Fleet; f != nil {
		fmt.Fprintf(w, "  fleet          %d clients on %d connections, %.0f s of CPU time; reconnected %d times; caught up without a fault: %v\n", f.Clients, f.Connections, f.CPUSeconds, f.Reconnects, f.CatchUps)
		printCounts(w, "", f.Counts)
	}
	if len(r.Elections) > 0 {
		printCounts(w, "elections", r.Elections)
	}
}

func printCounts(w io.Writer, title string, counts map[string]int) {
	fmt.Fprintf(w, "  %-14s", title)
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		fmt.Fprintf(w, " %s %d;", name, counts[name])
	}
	fmt.Fprintln(w)
}

// sideBySide compares the servers of a run.
func sideBySide(w io.Writer, results []result) {
	if len(results) < 2 {
		return
	}
	fmt.Fprintf(w, "\n%-42s %10s %10s %10s  %-36s %s\n", "", "faults", "answered", "violations", "killed leader", "frozen leader")
	for _, r := range results {
		fmt.Fprintf(w, "%-42s %10d %10d %10d  %-36v %v\n", r.Program, r.total(), r.Operations["answered"], r.Violations, r.Killed, r.Frozen)
	}
}

// figureLog prints figures, and notes whether one has missed its guarantee.
type figureLog struct {
	out    io.Writer
	missed bool
}

// Logf implements record.Logger.
func (l *figureLog) Logf(format string, args ...any) {
	line := fmt.Sprintf(format, args...)
	l.missed = l.missed || strings.Contains(line, record.Missed)
	fmt.Fprintln(l.out, line)
}

// figures reports the results of a run without violations for the reliability page.
func (r *result) figures(t record.Logger) {
	count := func(parts ...string) (n int) {
		for kind, times := range r.Faults {
			if slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(kind, part) }) {
				n += times
			}
		}
		return n
	}
	if kills, cuts := count("kill-"), count("power-"); kills+cuts > 0 {
		record.Figure(t, "crash", "There was no violation in %d crashes and %d power failures in a %d-member cluster.", kills, cuts, r.Members)
	}
	if pauses := count("pause-"); pauses > 0 {
		record.Figure(t, "pause", "None of %d linearizable reads was stale in a run with %s, %d of the leader.",
			r.Judged["linearizable reads"], record.Count(pauses, "pause"), count("pause-leader"))
	}
	recovery := func(how string, took outages) {
		if len(took) > 0 {
			record.Target(t, "leader-failure", took.percentile(99) <= longestOutage, "When the leader of %d members %s, writes resumed after %v.", r.Members, how, took)
		}
	}
	recovery("was killed", r.Killed)
	recovery("froze", r.Frozen)
	if len(r.Isolated) > 0 {
		record.Target(t, "partition-recovery", r.Isolated.percentile(100) <= longestIsolation, "When the leader of %d members was cut off, writes resumed after %v.", r.Members, r.Isolated)
	}
	if r.Replaced > 0 {
		record.Figure(t, "member-replacement", "There was no violation in %d replacements.", r.Replaced)
	}
	if cuts, links := count("cut-"), count("-link", "reset-"); cuts+links > 0 {
		record.Figure(t, "network-faults", "There was no violation in %d partitions and %d link faults.", cuts, links)
	}
	if cuts, large := count("cut-long-"), count("large-"); cuts > 0 && large > 0 {
		record.Figure(t, "long-faults", "There was no violation in %d long partitions and %d large snapshots or deletions.", cuts, large)
	}
	if n := count("clock-"); n > 0 {
		record.Figure(t, "clock-faults", "None of %d leases expired early in a run with %d clock faults.", r.Judged["leases"], n)
	}
}

// tail returns the end of a log file.
func tail(name string) string {
	data, err := os.ReadFile(name)
	if err != nil {
		return err.Error()
	}
	var log testkit.Log
	_, _ = log.Write(data) // never fails
	return log.Tail()
}

// clean removes what laboratories that were killed have left: that of processes which are no more.
func clean() error {
	tags := map[string]bool{}
	names, _ := filepath.Glob("/var/run/netns/hfl-*")
	for _, n := range names {
		tags[strings.Split(filepath.Base(n), "-")[1]] = true
	}
	links, _ := filepath.Glob("/sys/class/net/hfb*")
	for _, n := range links {
		tags[strings.TrimPrefix(filepath.Base(n), "hfb")] = true
	}
	var err error
	for tag := range tags {
		pid, perr := strconv.Atoi(tag)
		if perr != nil || syscall.Kill(pid, 0) == nil {
			continue
		}
		fmt.Printf("removing what process %d left\n", pid)
		err = errors.Join(err, removeNetwork(tag))
	}
	mounts, merr := os.ReadFile("/proc/self/mounts")
	for line := range strings.Lines(string(mounts)) {
		fields := strings.Fields(line)
		if len(fields) < 3 || fields[0] != "powerfs" {
			continue
		}
		if _, serr := os.Stat(fields[1]); errors.Is(serr, syscall.ENOTCONN) { // its server is gone
			fmt.Printf("unmounting %s\n", fields[1])
			err = errors.Join(err, command("umount", "-l", fields[1]))
		}
	}
	return errors.Join(err, merr)
}

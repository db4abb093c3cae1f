package simulation

import (
	"fmt"
	"io"
	"maps"
	"os"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/history"
)

func TestMain(m *testing.M) {
	// A simulation runs one goroutine at a time, so further processors would only spin. Its live heap
	// is small compared with its garbage.
	runtime.GOMAXPROCS(1)
	debug.SetGCPercent(400)
	m.Run()
}

// result is the result of one simulation.
type result struct {
	seed       uint64
	hash       string
	violations []string
	stats      stats
	lines      int
	judged     map[string]int // by history: what, how often
}

// simulate runs a plan in its own synctest bubble, and checks the observations.
func simulate(t *testing.T, p plan, traceTo, verbose io.Writer) (r result) {
	testkit.RandomWithFakeClock(t)
	defer watchdog(p.Seed)()
	r.seed = p.Seed
	var w *world
	func() {
		defer func() {
			p := recover()
			if p == nil || w != nil && w.leaked.Load() && strings.Contains(fmt.Sprint(p), "main bubble goroutine has exited") {
				return
			}
			buf := make([]byte, 1<<20)
			r.violations = append(r.violations, fmt.Sprintf("panic: %v\n%s", p, buf[:runtime.Stack(buf, true)]))
		}()
		synctest.Test(t, func(*testing.T) {
			w = newWorld(p, traceTo, verbose)
			defer func() {
				if p := recover(); p != nil {
					w.leaked.Store(true)
					w.violate("panic: %v\n%s", p, debug.Stack())
				}
			}()
			w.run()
		})
	}()
	if w == nil {
		return r
	}
	r.hash, r.stats, r.lines = w.trace.hash(), w.stats, w.trace.lines
	r.violations = append(w.violations, r.violations...)
	pauses := map[int][]history.Pause{}
	for _, m := range w.members {
		pauses[m.number] = m.pauses
	}
	report := history.Check(w.history, history.Options{
		SettledAt: int64(w.settledAt), Locks: []string{"k/"}, WakeAllowance: wakeTime, Pauses: pauses,
	})
	for _, v := range report.Violations {
		r.violations = append(r.violations, v.Judge+": "+v.Rule+": "+v.Words)
	}
	r.violations = append(r.violations, report.Undecided...)
	r.judged = report.Counts
	if name := os.Getenv("SIM_HISTORY"); name != "" {
		if err := w.history.Save(name); err != nil {
			r.violations = append(r.violations, err.Error())
		}
	}
	return r
}

// goTest begins a command that runs one test of this package from the root of the repository.
const goTest = "go -C test test -count=1 -v -timeout 0 ./simulation -run"

// rerun returns the command that repeats a seed.
func rerun(seed uint64, flips bool) string {
	command := fmt.Sprintf("%s=%d %s '^TestSeed$'", sample.SeedVariable, seed, goTest)
	if flips {
		return "SIM_FLIPS=1 " + command
	}
	return command
}

// TestSeed runs one seed or schedule, and requires that a second run has the same trace.
// docs/development/simulation.md describes the variables that it reads.
func TestSeed(t *testing.T) {
	p := seedPlan(uint64(sample.Seed()), os.Getenv("SIM_FLIPS") != "")
	if file := os.Getenv("SIM_SCHEDULE"); file != "" {
		var err error
		p, err = loadPlan(file)
		testkit.Check(t, err)
	}
	var out io.Writer
	if name := os.Getenv("SIM_TRACE"); name != "" {
		f, err := os.Create(name)
		testkit.Check(t, err)
		defer f.Close()
		out = f
	}

	r := simulate(t, p, out, out)
	t.Logf("seed %d: trace hash %s, %s; judged: %s", p.Seed, r.hash, r.stats, judgedText(r.judged))
	for _, v := range r.violations {
		t.Error(v)
	}
	if len(r.violations) > 0 {
		if os.Getenv("SIM_SHRINK") != "" {
			saveShrunk(t, p, r.violations[0])
		}
		return
	}

	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2)) // The trace must not depend on scheduling.
	if again := simulate(t, p, nil, nil); again.hash != r.hash || again.lines != r.lines {
		t.Errorf("two runs have the trace hashes %s (%d lines) and %s (%d lines)", r.hash, r.lines, again.hash, again.lines)
	}
}

// judgedText lists what was judged, by name.
func judgedText(judged map[string]int) string {
	var words []string
	for _, what := range slices.Sorted(maps.Keys(judged)) {
		words = append(words, fmt.Sprintf("%d %s", judged[what], what))
	}
	return strings.Join(words, ", ")
}

// watchdog ends the process when a simulation does not: the driver waits for somebody who waits for something outside, or
// something goes on for ever without time passing.
func watchdog(seed uint64) (stop func()) {
	t := time.AfterFunc(patience, func() {
		buf := make([]byte, 1<<20)
		fmt.Printf("seed %d: does not end within %v\n%s\n", seed, patience, buf[:runtime.Stack(buf, true)])
		os.Exit(3)
	})
	return func() { t.Stop() }
}

// patience is how much real time a simulation may take: a second is usual, many minutes beside other work.
const patience = time.Hour

func (s *stats) add(o stats) {
	s.Events += o.Events
	s.Operations += o.Operations
	s.Answered += o.Answered
	s.Unknown += o.Unknown
	s.Refused += o.Refused
	s.Elections += o.Elections
	s.Starts += o.Starts
	s.Kills += o.Kills
	s.PowerCuts += o.PowerCuts
	s.Traps += o.Traps
	s.Snapshots += o.Snapshots
	s.Joined += o.Joined
	s.Spoiled += o.Spoiled
	s.Exchanged += o.Exchanged
	s.Faults += o.Faults
	s.Entries += o.Entries
	s.Poisoned += o.Poisoned
	s.Skipped += o.Skipped
	s.Flips += o.Flips
	s.Noticed += o.Noticed
	s.Harmless += o.Harmless
	s.Outdated += o.Outdated
	s.Repaired += o.Repaired
	s.Unrepaired += o.Unrepaired
	s.Repairs += o.Repairs
	s.Everywhere += o.Everywhere
	s.Assemblies += o.Assemblies
	s.Restores += o.Restores
	s.BlobFiles += o.BlobFiles
	s.BlobRewrites += o.BlobRewrites
	s.BlobFlips += o.BlobFlips
	s.Reserved += o.Reserved
	s.RaiseTraps += o.RaiseTraps
	s.TrueEvidence += o.TrueEvidence
	s.FalseEvidence += o.FalseEvidence
	s.GatedEvidence += o.GatedEvidence
	s.DeposedRenewals += o.DeposedRenewals
	s.Duplicates += o.Duplicates
}

// String is the stats in words.
func (s stats) String() string {
	return fmt.Sprintf("%d events, %d operations (%d answered, %d refused, %d of unknown outcome), %d entries, %d faults (%d kills, %d of them with a power cut, %d in the middle of something), "+
		"%d starts, %d elections, %d snapshots sent, %d members joined, %d found damaged, %d exchanged for another, %d poisonous commands refused, %d ends at one that was skipped then, "+
		"%d bits of states flipped (%d harmless, %d gone with a state that was replaced for another reason, %d noticed, %d repaired, %d not repaired) in %d states that were repaired, %d times on all members at once, %d assemblies begun, %d clusters that needed a restore, "+
		"%d blob files written (%d by rewrites), %d bits of blob files flipped, %d segments reserved, %d crashes around the raise to blob files, "+
		"%d true and %d false reports of a leader's exit (%d more below the feature level), %d renewals by deposed leaders, %d batches committed twice",
		s.Events, s.Operations, s.Answered, s.Refused, s.Unknown, s.Entries, s.Faults, s.Kills, s.PowerCuts, s.Traps, s.Starts, s.Elections, s.Snapshots, s.Joined, s.Spoiled, s.Exchanged, s.Poisoned, s.Skipped,
		s.Flips, s.Harmless, s.Outdated, s.Noticed, s.Repaired, s.Unrepaired, s.Repairs, s.Everywhere, s.Assemblies, s.Restores,
		s.BlobFiles, s.BlobRewrites, s.BlobFlips, s.Reserved, s.RaiseTraps,
		s.TrueEvidence, s.FalseEvidence, s.GatedEvidence, s.DeposedRenewals, s.Duplicates)
}

// wakeTime is how long a blocking query may wait on after a change was acknowledged: its member may be cut off until it notices
// that it has no leader. The time in which that member is paused does not count.
const wakeTime = 30 * time.Second

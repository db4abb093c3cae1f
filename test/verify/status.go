package main

import (
	"maps"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/testutil/record"
)

// suiteFailure is the key of result.Fixes that stands for the failure of the suite. The other keys are
// the names of scenarios.
const suiteFailure = "failure"

// misses reports whether the run missed the guarantee of a scenario.
func (r result) misses(scenario string) bool {
	return slices.ContainsFunc(r.Figures[scenario], func(text string) bool { return strings.HasPrefix(text, record.Missed) })
}

// problems returns the scenarios that the run missed, followed by suiteFailure if it failed.
func (r result) problems() []string {
	all := slices.DeleteFunc(slices.Sorted(maps.Keys(r.Figures)), func(scenario string) bool { return !r.misses(scenario) })
	if r.Outcome == failed {
		all = append(all, suiteFailure)
	}
	return all
}

// isOpen reports whether the run has the given problem, and no fix is named for it.
func (r result) isOpen(problem string) bool {
	return slices.Contains(r.problems(), problem) && len(r.Fixes[problem]) == 0
}

// measures reports whether the run says anything about a scenario. A miss always counts, but good
// figures count only if the suite passed.
func (r result) measures(scenario string) bool {
	return r.misses(scenario) || r.Outcome == passed && len(r.Figures[scenario]) > 0
}

// runs holds results of one suite, from the oldest to the latest.
type runs []result

func (all runs) where(keep func(result) bool) runs {
	return slices.DeleteFunc(slices.Clone(all), func(r result) bool { return !keep(r) })
}

// whole returns the runs of the whole suite.
func (all runs) whole() runs { return all.where(func(r result) bool { return r.Excerpt == "" }) }

// latest returns the zero result if there is no run.
func (all runs) latest() result {
	if len(all) == 0 {
		return result{}
	}
	return all[len(all)-1]
}

// current returns the latest full-size run, followed by the latest run if that is shortened.
func (all runs) current() (current runs) {
	if full := all.where(func(r result) bool { return !r.Shortened }); len(full) > 0 {
		current = append(current, full.latest())
	}
	if all.latest().Shortened {
		current = append(current, all.latest())
	}
	return current
}

func (all runs) contains(r result) bool {
	return slices.ContainsFunc(all, func(other result) bool { return other.Started.Equal(r.Started) })
}

// finished returns the runs of the whole suite that passed or failed.
func (all runs) finished() runs {
	return all.whole().where(func(r result) bool { return r.Outcome != skipped })
}

// measuring returns the runs that say something about a scenario or a table.
func (all runs) measuring(scenario string) runs {
	return all.where(func(r result) bool { return r.measures(scenario) })
}

// retained returns the runs that the result file keeps: the latest run, the current runs of the suite
// and of each scenario, and every run with a problem. A problem stays in the file after its fix is
// named, so that the explanation can be checked.
func (all runs) retained() runs {
	needed := append(all.finished().current(), all.whole().latest())
	for _, r := range all {
		for scenario := range r.Figures {
			needed = append(needed, all.evidence(scenario).current()...)
		}
	}
	return all.where(func(r result) bool { return needed.contains(r) || len(r.problems()) > 0 })
}

// status says how far a guarantee is met. A greater value is worse.
type status int

const (
	met           status = iota // by the latest full-size run, and no problem is open
	unestablished               // there is no full-size run, or the suite has an open failure
	missed                      // by a current run, or by a run whose miss is still open
)

func (s status) String() string {
	return [...]string{met: "Met.", unestablished: "*Not established.*", missed: record.Missed}[s]
}

// evidence returns the runs that decide a scenario. A suite that reports no figures at all tests
// its scenarios by passing.
func (all runs) evidence(scenario string) runs {
	if slices.ContainsFunc(all.whole(), func(r result) bool { return len(r.Figures) > 0 }) {
		return all.measuring(scenario)
	}
	return all.where(func(r result) bool { return r.measures(scenario) || all.finished().contains(r) })
}

// status judges a scenario by the runs of one of its suites. Naming a fix is not enough to meet a
// guarantee, because a run of the same size must also replace the run that missed or failed.
func (all runs) status(scenario string) status {
	current := all.evidence(scenario).current()
	switch {
	case slices.ContainsFunc(all, func(r result) bool { return r.isOpen(scenario) || r.misses(scenario) && current.contains(r) }):
		return missed
	case len(current) == 0 || current[0].Shortened || len(all.failures()) > 0:
		return unestablished
	}
	return met
}

// failures returns the failed runs that are open or current.
func (all runs) failures() runs {
	current := all.finished().current()
	return all.where(func(r result) bool { return r.isOpen(suiteFailure) || r.Outcome == failed && current.contains(r) })
}

// open counts the problems for which no fix is named.
func (all runs) open() (n int) {
	for _, r := range all {
		n += len(slices.DeleteFunc(r.problems(), func(problem string) bool { return !r.isOpen(problem) }))
	}
	return n
}

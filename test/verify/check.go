package main

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// lane groups the checks of one kind.
type lane struct {
	name   string
	gate   []check // fixed seeds and sizes; the checks that take longest come first
	search []check // new seeds and full sizes
}

// check is a shell command that runs in the root of the repository.
type check struct {
	name    string
	command string
	needs   string // the names of requirements, separated by spaces
	alone   bool   // it measures time or needs all cores

	// summary matches the line with which a program other than `go test -v` reports its result.
	summary string
	// summaryOptional means that the command repeats one case, which the program may not summarize.
	summaryOptional bool
	// inapplicable matches the tests that no installed program could keep from being skipped.
	inapplicable string
	// incomplete matches the text with which a program reports work that it has left out.
	incomplete string
	// byExitStatus means that only the exit status counts.
	byExitStatus bool

	// The remaining fields apply only to the search.

	// minutes is the rough duration on two cores, or the least time that an open-ended check needs.
	minutes int
	// openEnded checks try new seeds for the time that they are given.
	openEnded bool
	// repeatWhole means that a test's own command would not repeat its failure, because that command
	// lacks a setting of the check.
	repeatWhole bool
	// eachTestOf is a directory. The check stands for one check for each test of that package, whose
	// name replaces testName in the command.
	eachTestOf string
	// longTests has the minutes of the tests that take longer than the check's own minutes.
	longTests map[string]int
}

// testName is the placeholder in a command that has eachTestOf.
const testName = "{{test}}"

// full returns a check of the gate as a check of the search, at its full size.
func (c check) full(minutes int) check {
	c.minutes = minutes
	return c
}

// open returns a check of the gate as a check of the search that needs at least the given minutes.
func (c check) open(minutes int) check {
	c.minutes = minutes
	c.openEnded = true
	return c
}

// timed returns a check that must run alone.
func (c check) timed() check {
	c.alone = true
	return c
}

// needing returns a check with further requirements.
func (c check) needing(names string) check {
	c.needs += " " + names
	return c
}

// selectLanes returns the lane that o names, or all lanes.
func selectLanes(o options, all []lane) ([]lane, error) {
	if o.lane == "" {
		return slices.Clone(all), nil
	}

	var names []string
	for _, l := range all {
		if l.name == o.lane {
			return []lane{l}, nil
		}
		names = append(names, l.name)
	}
	return nil, fmt.Errorf("there is no lane %q; the lanes are %s", o.lane, strings.Join(names, ", "))
}

// task is a check of a lane.
type task struct {
	lane string
	check
}

func (t task) String() string { return t.lane + "/" + t.name }

// selectTasks returns the tasks whose names match o.only, in any letter case. An expression with a
// slash applies to LANE/CHECK, as the reports print it.
func selectTasks(o options, all []task) ([]task, error) {
	pattern, err := regexp.Compile("(?i)" + o.only)
	if err != nil {
		return nil, fmt.Errorf("ONLY is not a regular expression: %w", err)
	}

	selected := slices.DeleteFunc(slices.Clone(all), func(t task) bool {
		if strings.Contains(o.only, "/") {
			return !pattern.MatchString(t.String())
		}
		return !pattern.MatchString(t.name)
	})
	if len(selected) == 0 {
		return nil, noMatch(o, all)
	}
	return selected, nil
}

// noMatch returns the error for an ONLY that selects none of the tasks.
func noMatch(o options, all []task) error {
	advice := "LIST=1 without ONLY lists the checks"
	switch {
	case strings.Contains(o.only, ","):
		advice = fmt.Sprintf("it is a regular expression, so write ONLY='%s'", strings.ReplaceAll(o.only, ",", "|"))
	case len(ofLane(all, o.only)) > 0:
		advice = "to run that lane, write LANE=" + o.only
	}

	if o.lane != "" {
		return fmt.Errorf("no check of the lane %s matches ONLY=%s; %s", o.lane, o.only, advice)
	}
	return fmt.Errorf("no check matches ONLY=%s; %s", o.only, advice)
}

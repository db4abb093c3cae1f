package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/testutil/sample"
)

// firstSearchSeed is above every seed of the gate.
const firstSearchSeed = 1_000_000

// runSearch spends o.length on full sizes and new seeds. It adds each failure to the gate.
func runSearch(ctx context.Context, o options, all []lane) error {
	if o.length < time.Minute {
		return errors.New("HOURS must be at least 0.02, which is about a minute")
	}
	tasks, err := searchTasks(o, all)
	if err != nil {
		return err
	}
	if o.list {
		return printList(o, tasks)
	}

	rep, err := newReport(o.root, fmt.Sprintf("Search from seed %d", o.seed))
	if err != nil {
		return err
	}
	r := newRunner(o)
	r.adviseOn(tasks)
	r.printf("searching from seed %d for about %s", o.seed, o.length.Round(time.Second))

	// Nothing records what earlier searches have covered, so the seed decides what goes first.
	rand.New(rand.NewPCG(uint64(o.seed), 0)).Shuffle(len(tasks), func(i, j int) {
		tasks[i], tasks[j] = tasks[j], tasks[i]
	})
	var sized, openEnded []task
	for _, t := range tasks {
		switch missing := r.missing(t); {
		case len(missing) > 0:
			rep.leaveOut(t, describe(missing))
		case t.openEnded:
			openEnded = append(openEnded, t)
		default:
			sized = append(sized, t)
		}
	}

	s := search{runner: r, report: rep, end: time.Now().Add(o.length)}
	reserved := time.Duration(0)
	if len(openEnded) > 0 {
		reserved = o.length / 2
	}
	for _, t := range sized {
		s.runSized(ctx, t, reserved)
	}
	for i, t := range openEnded {
		s.runOpenEnded(ctx, t, len(openEnded)-i)
	}

	return errors.Join(s.err, rep.publish(o, fmt.Sprintf("search-%d.md", o.seed)))
}

type search struct {
	*runner
	report *report
	end    time.Time
	err    error // of adding a case to the gate
}

// runSized runs a check of a fixed size, unless it would take time that is reserved for others.
func (s *search) runSized(ctx context.Context, t task, reserved time.Duration) {
	if s.minutesLeft(reserved) < t.minutes {
		s.report.leaveOut(t, fmt.Sprintf("takes about %d minutes", t.minutes))
		return
	}
	s.runWith(ctx, t, fmt.Sprintf("%s=1 %s=%d", sample.FullVariable, sample.SeedVariable, s.seed))
}

// runOpenEnded gives a check its share of the time that remains for the given number of checks.
func (s *search) runOpenEnded(ctx context.Context, t task, checks int) {
	if ctx.Err() == nil {
		_ = s.provide(ctx, t) // The build must not count as its share. run reports the same error.
	}

	left := s.minutesLeft(0)
	if left < t.minutes {
		s.report.leaveOut(t, fmt.Sprintf("needs at least %d minutes", t.minutes))
		return
	}
	t.minutes = max(t.minutes, left/checks)
	s.runWith(ctx, t, fmt.Sprintf("%s=%d %s=%d", sample.MinutesVariable, t.minutes, sample.SeedVariable, s.seed))
}

func (s *search) minutesLeft(reserved time.Duration) int {
	return int((time.Until(s.end) - reserved).Round(time.Minute).Minutes())
}

func (s *search) runWith(ctx context.Context, t task, variables string) {
	if ctx.Err() != nil {
		s.report.leaveOut(t, "the search was interrupted")
		return
	}

	t.command = "export " + variables + "; " + t.command
	res := s.run(ctx, t)
	s.report.add(res)
	if res.failure == "" || !res.finished {
		return
	}

	if err := addFound(s.root, res); err != nil {
		s.err = errors.Join(s.err, err)
		return
	}
	s.printf("%s now has the failed case; repeat it with `make verify ONLY=found`, and commit it with the fix", foundFile)
}

// searchTasks returns the selected checks of the search.
func searchTasks(o options, all []lane) ([]task, error) {
	selected, err := selectLanes(o, all)
	if err != nil {
		return nil, err
	}

	var tasks []task
	for _, l := range selected {
		for _, c := range l.search {
			checks, err := c.expand(o.root)
			if err != nil {
				return nil, err
			}
			for _, c := range checks {
				tasks = append(tasks, task{l.name, c})
			}
		}
	}
	return selectTasks(o, tasks)
}

// expand returns the checks for which c stands.
func (c check) expand(root string) ([]check, error) {
	if c.eachTestOf == "" {
		return []check{c}, nil
	}
	tests, err := testsOf(filepath.Join(root, c.eachTestOf))
	if err != nil {
		return nil, err
	}

	var checks []check
	for _, test := range tests {
		one := c
		one.name = c.name + ":" + test
		one.command = strings.ReplaceAll(c.command, testName, test)
		one.minutes = max(c.minutes, c.longTests[test])
		checks = append(checks, one)
	}
	return checks, nil
}

var testFunction = regexp.MustCompile(`(?m)^func (Test\w+)\(\w+ \*testing\.T\)`)

// testsOf reads the names of a package's tests from its source, because `go test -list` would compile
// every package before the search could even be listed.
func testsOf(dir string) ([]string, error) {
	files, err := filepath.Glob(filepath.Join(dir, "*_test.go"))
	if err != nil {
		return nil, err
	}

	var tests []string
	for _, file := range files {
		source, err := os.ReadFile(file)
		if err != nil {
			return nil, err
		}
		for _, m := range testFunction.FindAllSubmatch(source, -1) {
			tests = append(tests, string(m[1]))
		}
	}
	if len(tests) == 0 {
		return nil, fmt.Errorf("%s has no tests", dir)
	}
	slices.Sort(tests)
	return tests, nil
}

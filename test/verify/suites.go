package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// Tests that run whole members mostly wait for timers, so more of them run in parallel than a small
// machine has cores.
const shortTest = "go test -vet=off -parallel 8 -timeout 30m "

// shortSuites are what CI runs after `make test`. Those that take longest come first, so that no core
// is idle at the end. Unlike the gate, they may skip tests that need root or another program.
var shortSuites = []check{
	{name: "console", command: "make --assume-old=build test-console", needs: "chromium node npm"},
	{
		name: "short",
		command: "cd test; packages=$(go list ./... | grep -Ev '/(smoke|simulation|lifecycle|upgrade|e2e/.+)$'); " +
			shortTest + "-count=1 -short $packages",
		needs: "curl openssl swtpm",
	},
	{name: "simulation", command: "cd test; " + shortTest + "-count=1 -short ./simulation"},
	{name: "lifecycle", command: "cd test; " + shortTest + "-count=1 -short ./lifecycle", needs: "curl"},
	{name: "upgrade", command: "cd test; " + shortTest + "-count=1 -short ./upgrade"},
	{name: "slow", command: "tests=$(.ci/slow-tests); " + shortTest + "-count=1 $tests", needs: "curl openssl swtpm"},
	{name: "conformance", command: etcdSuite + " -short"},
	{name: "conformance-consul", command: consulSuite},
	{
		name: "tools",
		command: strings.Join([]string{
			shortTest + "-tags laboratory ./internal/base/faultinject",
			"cd $ROOT/test/compat/etcd; " + shortTest + "./conformance",
			"cd $ROOT/test/compat/consul; " + shortTest + "./conformance",
			"cd $ROOT/test/compat/robustness; " + shortTest + ".",
			"cd $ROOT/test/bench; " + shortTest + ".",
			"cd $ROOT/tools; " + shortTest + "./...",
			"cd $ROOT/tools/package; " + shortTest + ".",
		}, "; "),
	},
}

func suiteTasks(o options, suites []check) ([]task, error) {
	var tasks []task
	for _, c := range suites {
		c.byExitStatus = true
		tasks = append(tasks, task{"suites", c})
	}
	return selectTasks(o, tasks)
}

// runSuites runs the short suites, and prints the output of those that fail, because a hosted runner
// keeps no files.
func runSuites(ctx context.Context, o options, suites []check) error {
	tasks, err := suiteTasks(o, suites)
	if err != nil {
		return err
	}
	if o.list {
		return printList(o, tasks)
	}

	r := newRunner(o)
	r.adviseOn(tasks)
	failed := failures(r.runTogether(ctx, tasks))

	var names []string
	for _, res := range failed {
		names = append(names, res.name)
		if !res.finished {
			continue
		}
		log, err := os.ReadFile(filepath.Join(o.root, logOf(res.task)))
		if err != nil {
			return err
		}
		fmt.Fprintf(o.out, "\n%s:\n%s", logOf(res.task), log)
	}

	fmt.Fprintf(o.out, "\nsuites: %d passed, %d failed\n", len(tasks)-len(failed), len(failed))
	if len(failed) > 0 {
		return fmt.Errorf("repeat the failed suites with: make test-suites ONLY='^(%s)$'", strings.Join(names, "|"))
	}
	return nil
}

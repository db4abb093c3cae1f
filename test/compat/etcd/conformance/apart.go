package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"
)

// notRun is the outcome of a test that the list keeps from being started.
const notRun = "unstarted"

// testLimit bounds one test. Many wait for a line in the server's log without a deadline of their own.
const testLimit = 3 * time.Minute

// network prepares the namespace of a test, which has no way out. One test adds a member at 10.0.0.12, which the others then dial.
const network = `ip link set lo up && ip address add 10.0.0.12/32 dev lo && "$@"`

// runApart runs each test of the suite in a process and in namespaces of its own, and holds the outcomes against the list of failures.
// The tests have fixed ports, so they could not run beside each other otherwise; and one that panics or leaves a server behind would
// take all later ones with it.
func runApart(ctx context.Context, dir string, o options) error {
	listed, err := readSkips(o.failures)
	if err != nil {
		return err
	}
	if o.binary == "etcd" { // what Holdfast fails at, etcd has to pass
		maps.DeleteFunc(listed, func(_, reason string) bool { return expected(reason) == "fail" })
	}
	if err := copyExample(ctx, dir); err != nil {
		return err
	}
	out, err := apart(ctx, dir, o, "-test.list="+cmp.Or(o.pattern, ".")).CombinedOutput()
	if err != nil {
		return fmt.Errorf("listing the tests in a namespace (this needs Linux, user namespaces, unshare and ip): %w\n%s", err, out)
	}
	var (
		mu      sync.Mutex
		results = map[string]string{}
		running sync.WaitGroup
		places  = make(chan struct{}, o.apart)
	)
	names := regexp.MustCompile(`(?m)^Test\w+`).FindAllString(string(out), -1)
	for _, name := range names {
		places <- struct{}{}
		running.Go(func() {
			defer func() { <-places }()
			result := runOne(ctx, dir, o, name, listed[name])
			mu.Lock()
			defer mu.Unlock()
			results[name] = result
		})
	}
	running.Wait()
	// Some tests allow a server a second or less, which it may not get beside the others.
	for _, name := range names {
		if o.apart > 1 && ctx.Err() == nil && results[name] == "fail" && expected(listed[name]) != "fail" {
			fmt.Println("once more, alone:", name)
			results[name] = runOne(ctx, dir, o, name, listed[name])
		}
	}
	if ctx.Err() != nil {
		return fmt.Errorf("the suite ended early: %w", ctx.Err())
	}
	return errors.Join(judgeApart(results, listed, o.pattern == ""), o.checkSample(results))
}

// copyExample puts etcd's example of a configuration file where a test looks for it. It is in the module at the root of etcd's tree.
func copyExample(ctx context.Context, dir string) error {
	version, err := exec.CommandContext(ctx, "go", "list", "-m", "-f", "{{.Version}}", strings.TrimSuffix(suites, "/")).Output()
	if err != nil {
		return fmt.Errorf("finding the suite's version: %w", err)
	}
	cmd := exec.CommandContext(ctx, "go", "mod", "download", "-json", "go.etcd.io/etcd/v3@"+strings.TrimSpace(string(version)))
	cmd.Dir = dir // outside this module, whose go.sum would change
	out, err := cmd.Output()
	if err != nil {
		return fmt.Errorf("getting etcd's example of a configuration: %w\n%s", err, out)
	}
	var module struct{ Dir string }
	if err := json.Unmarshal(out, &module); err != nil {
		return err
	}
	const name = "etcd.conf.yml.sample"
	return copyFile(filepath.Join(dir, name), filepath.Join(module.Dir, name), 0o644)
}

// apart returns the command that runs the suite in new namespaces. All that it starts ends with it.
func apart(ctx context.Context, dir string, o options, args ...string) *exec.Cmd {
	tests := filepath.Join(dir, "tests", o.suite)
	cmd := exec.CommandContext(ctx, "unshare", slices.Concat([]string{
		"--map-root-user", "--net", "--pid", "--mount-proc", "--kill-child", "sh", "-c", network, "sh",
		filepath.Join(tests, o.suite+".test"), "-bin-dir=" + filepath.Join(dir, "bin"),
	}, args)...)
	cmd.Dir = tests
	cmd.Env = append(os.Environ(), "PATH="+os.Getenv("PATH")+":/usr/sbin:/sbin")
	return cmd
}

// runOne returns the outcome of a test, and prints it. What the test has printed stays in the working directory.
func runOne(ctx context.Context, dir string, o options, name, reason string) string {
	if expected(reason) == notRun || ctx.Err() != nil {
		return notRun
	}
	began := time.Now()
	out, err := output(ctx, dir, o, name)
	result := outcome(name, out)
	line := fmt.Sprintf("%-4s %6.1fs  %s\n", result, time.Since(began).Seconds(), name)
	if result == "fail" && expected(reason) != "fail" {
		line += fmt.Sprintf("%s\n%v\n", tail(string(out), 4000), err)
	}
	fmt.Print(line)
	return result
}

func output(ctx context.Context, dir string, o options, name string) ([]byte, error) {
	// Tests write into their working directory, and find the fixtures beside it.
	work, err := os.MkdirTemp(filepath.Join(dir, "tests"), "")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(work)
	tmp, err := os.MkdirTemp("", "") // not below work: the path of a socket has to be short
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(tmp)
	cmd := apart(ctx, dir, o, "-test.v", "-test.run=^"+name+"$", "-test.timeout="+testLimit.String())
	cmd.Dir, cmd.Env = work, append(cmd.Env, "TMPDIR="+tmp)
	out, err := cmd.CombinedOutput()
	return out, errors.Join(err, os.WriteFile(filepath.Join(dir, name+".log"), out, 0o644))
}

// outcome reads how a test has ended. One whose subtests were all skipped has shown nothing, though Go says that it passes.
//
// The exit code does not count. After a single test the suite finds goroutines of its own, which still wait for a server that has been told to end.
func outcome(name string, out []byte) string {
	says := func(text string) bool { return bytes.Contains(out, []byte(text)) }
	switch passed := says("--- PASS: " + name + " ("); {
	case says("--- SKIP: " + name + " ("), passed && says("--- SKIP: "+name+"/") && !says("--- PASS: "+name+"/"):
		return "skip"
	case passed:
		return "pass"
	}
	return "fail"
}

// expected returns the outcome that a reason in the list of failures stands for. A test without one has to pass.
func expected(reason string) string {
	switch word, _, _ := strings.Cut(reason, ":"); word {
	case "":
		return "pass"
	case "skip", notRun:
		return word
	}
	return "fail"
}

// judgeApart prints the totals and returns an error unless the outcomes are those of the list of failures.
func judgeApart(results, listed map[string]string, whole bool) error {
	counts := map[string]int{}
	var wrong []string
	for name, result := range results {
		counts[result]++
		if want := expected(listed[name]); result != want {
			wrong = append(wrong, fmt.Sprintf("%s: %s, but by the list of failures: %s", name, result, want))
		}
	}
	for name := range listed {
		if _, ok := results[name]; whole && !ok {
			wrong = append(wrong, name+" is on the list of failures but the suite has no such test")
		}
	}
	slices.Sort(wrong)
	for _, w := range wrong {
		fmt.Println("WRONG:", w)
	}
	fmt.Printf("of %d tests %d passed, %d failed, %d were skipped, %d not started\n", len(results), counts["pass"], counts["fail"], counts["skip"], counts[notRun])
	switch {
	case len(wrong) > 0:
		return fmt.Errorf("%d tests are not as expected", len(wrong))
	case counts["pass"] == 0:
		return errors.New("no test passed")
	}
	return nil
}

package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"
)

type outcome string

const (
	passed  outcome = "passed"
	failed  outcome = "failed"
	skipped outcome = "skipped" // in whole or in part
	notRun  outcome = "not run"
)

// result is one run of a suite, and one entry of the result file.
type result struct {
	Suite     string `json:"suite"`
	Command   string `json:"command"`
	Shortened bool   `json:"shortened,omitempty"`
	source
	// Excerpt marks a run of single scenarios that predates the result file. It names the page that
	// published the figures, as COMMIT:PATH. Started is the date of that commit, which is also Commit
	// unless the page names the commit that was tested.
	Excerpt string    `json:"excerpt,omitempty"`
	Started time.Time `json:"started"`
	Seconds int       `json:"seconds,omitempty"`
	Cores   int       `json:"cores"`
	Outcome outcome   `json:"outcome"`
	Reason  string    `json:"reason,omitempty"`
	Summary string    `json:"summary,omitempty"`
	// Figures holds the texts of record.Figure, by scenario.
	Figures map[string][]string `json:"figures,omitempty"`
	// Fixes holds the commits that fixed each of the run's problems. A contributor adds them by hand.
	Fixes map[string][]string `json:"fixes,omitempty"`
}

func (r result) verdict() string {
	verdict := string(cmp.Or(r.Outcome, notRun))
	if r.Shortened && r.Outcome != skipped {
		verdict += " (shortened)"
	}
	if misses := slices.DeleteFunc(r.problems(), func(p string) bool { return p == suiteFailure }); len(misses) > 0 {
		verdict += "; missed " + strings.Join(misses, ", ")
	}
	return verdict
}

var (
	testLine   = regexp.MustCompile(`(?m)^\s*--- (PASS|FAIL|SKIP): (\S+)`)
	figureLine = regexp.MustCompile(`(?m)^(?:\s*\S+\.go:\d+: )?figure ([a-z-]+): (.+)$`)
)

// judge sets the outcome and the figures from the output of a suite. Exit status 0 is not enough,
// because `go test` also returns it if tests are skipped or a pattern matches none.
func (r *result) judge(s suite, exit error, output string) {
	tests := map[string][]string{}
	for _, m := range testLine.FindAllStringSubmatch(output, -1) {
		if m[1] != "SKIP" || s.inapplicable == "" || !regexp.MustCompile(s.inapplicable).MatchString(m[2]) {
			tests[m[1]] = append(tests[m[1]], m[2])
		}
	}
	if s.incomplete != "" {
		tests["SKIP"] = append(tests["SKIP"], regexp.MustCompile(s.incomplete).FindAllString(output, -1)...)
	}
	r.Figures = map[string][]string{}
	for _, m := range figureLine.FindAllStringSubmatch(output, -1) {
		r.Figures[m[1]] = append(r.Figures[m[1]], m[2])
	}
	if s.summary != "" {
		r.Summary = strings.Join(regexp.MustCompile("(?m)"+s.summary).FindAllString(output, -1), "; ")
	} else if n := len(tests["PASS"]); n > 0 {
		r.Summary = fmt.Sprintf("tests passed: %d", n)
	}
	switch {
	case exit != nil:
		r.Outcome, r.Reason = failed, cmp.Or(firstFew(tests["FAIL"]), exit.Error())
	case len(tests["SKIP"]) > 0:
		r.Outcome, r.Reason = skipped, firstFew(tests["SKIP"])
	case r.Summary == "" || strings.Contains(output, "[no tests to run]"):
		r.Outcome, r.Reason = failed, "the output does not show that the tests ran"
	default:
		r.Outcome = passed
	}
}

func firstFew(names []string) string {
	const most = 3
	if len(names) > most {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:most], ", "), len(names)-most)
	}
	return strings.Join(names, ", ")
}

// load returns the recorded runs of each suite.
func load(root string) (map[string]runs, error) {
	var list []result
	data, err := os.ReadFile(filepath.Join(root, resultFile))
	if err == nil {
		decoder := json.NewDecoder(bytes.NewReader(data))
		decoder.DisallowUnknownFields() // the next update would drop a misspelled field
		err = decoder.Decode(&list)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("reading %s: %w; correct it, or restore it with `git checkout HEAD -- %[1]s`", resultFile, err)
	}
	results := map[string]runs{}
	for _, r := range list {
		results[r.Suite] = append(results[r.Suite], r)
	}
	return results, nil
}

// update adds results to the result file, and rewrites the pages. Several runs may call it at once.
func update(root string, all []suite, added ...result) error {
	lock, err := os.Open(root)
	if err != nil {
		return err
	}
	defer lock.Close()
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		return err
	}
	results, err := load(root)
	if err != nil {
		return err
	}
	for _, r := range added {
		results[r.Suite] = append(results[r.Suite], r)
	}
	list := []result{}
	for _, s := range all {
		results[s.name] = results[s.name].retained()
		list = append(list, results[s.name]...)
	}
	data, err := json.MarshalIndent(list, "", "  ")
	if err != nil {
		return err
	}
	if err := replaceFile(filepath.Join(root, resultFile), string(data)+"\n"); err != nil {
		return err
	}
	for _, name := range pages {
		page, err := os.ReadFile(filepath.Join(root, name))
		if err != nil {
			return err
		}
		if err := replaceFile(filepath.Join(root, name), render(string(page), all, results)); err != nil {
			return err
		}
	}
	return nil
}

func replaceFile(name, text string) error {
	defer os.Remove(name + ".new")
	if err := os.WriteFile(name+".new", []byte(text), 0o644); err != nil {
		return err
	}
	return os.Rename(name+".new", name)
}

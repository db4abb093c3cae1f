package main

import (
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// projectTasks returns the tasks of this repository's gate and search.
func projectTasks(t *testing.T) (o options, gate, search []task) {
	o = options{root: clustertest.Root(t)}
	gate, err := gateTasks(o, lanes)
	testkit.Check(t, err)
	search, err = searchTasks(o, lanes)
	testkit.Check(t, err)
	return o, gate, search
}

func TestChecksHaveDistinctNamesAndKnownRequirements(t *testing.T) {
	_, gate, search := projectTasks(t)
	for _, tasks := range [][]task{gate, search} {
		seen := map[string]bool{}
		for _, task := range tasks {
			if seen[task.String()] {
				t.Errorf("two checks have the name %s, and so one log", task)
			}
			seen[task.String()] = true

			for name := range strings.FieldsSeq(task.needs) {
				if !slices.ContainsFunc(requirements, func(r requirement) bool { return r.name == name }) {
					t.Errorf("%s needs %s, which requirements.go lacks", task, name)
				}
			}
		}
	}
}

func TestDurationsBelongToTestsThatExist(t *testing.T) {
	root := clustertest.Root(t)
	for _, l := range lanes {
		for _, c := range l.search {
			for name := range c.longTests {
				tests, err := testsOf(filepath.Join(root, c.eachTestOf))
				testkit.Check(t, err)
				if !slices.Contains(tests, name) {
					t.Errorf("%s/%s has a duration for %s, which is not in %s", l.name, c.name, name, c.eachTestOf)
				}
			}
		}
	}
}

// CI omits the packages below test/e2e, so a package that no check names would never run.
func TestEveryLanePackageHasACheck(t *testing.T) {
	o, gate, search := projectTasks(t)
	tasks := slices.Concat(gate, search)

	files, err := filepath.Glob(filepath.Join(o.root, "test/e2e/*/*_test.go"))
	testkit.Check(t, err)
	for _, file := range files {
		name := "./e2e/" + filepath.Base(filepath.Dir(file))
		if !slices.ContainsFunc(tasks, func(t task) bool { return slices.Contains(strings.Fields(t.command), name) }) {
			t.Fatalf("no check in lanes.go runs %s", name)
		}
	}
}

func TestReliabilityPageNamesLanesThatExist(t *testing.T) {
	page := read(t, options{root: clustertest.Root(t)}, "docs/reference/reliability.md")
	rows := regexp.MustCompile(`(?m)^\| (\*\*.+?) \| .+? \| (.+?) \|`).FindAllStringSubmatch(page, -1)
	if len(rows) == 0 {
		t.Fatal("the page has no guarantees")
	}

	for _, row := range rows {
		for name := range strings.SplitSeq(strings.ReplaceAll(row[2], "`", ""), ", ") {
			if _, err := selectLanes(options{lane: name}, lanes); err != nil {
				t.Errorf("%s: %v", row[1], err)
			}
		}
	}
}

var (
	makeCommand = regexp.MustCompile("(?m)(?:`|^\\s*(?:\\$ )?)make ([a-z][a-z0-9-]*)([^`\n]*)")
	laneSetting = regexp.MustCompile(`\bLANE=([a-z]+)`)
	onlySetting = regexp.MustCompile(`\bONLY=(?:'([^']+)'|([\w:-]+))`)
)

func TestDocumentedCommandsSelectSomething(t *testing.T) {
	o := options{root: clustertest.Root(t)}
	makefile := read(t, o, "Makefile")

	testkit.Check(t, filepath.WalkDir(o.root, func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && slices.Contains([]string{".git", "bin", "dist", "node_modules"}, d.Name()):
			return filepath.SkipDir
		case filepath.Ext(path) != ".md" || d.Name() == "CHANGELOG.md":
			return nil
		}

		name := strings.TrimPrefix(path, o.root+"/")
		for _, m := range makeCommand.FindAllStringSubmatch(read(t, o, name), -1) {
			if !strings.Contains(makefile, "\n"+m[1]+":") {
				t.Errorf("%s: the Makefile has no target %s", name, m[1])
			} else if err := checkSelection(o, m[1], m[2]); err != nil {
				t.Errorf("%s: make %s%s: %v", name, m[1], m[2], err)
			}
		}
		return nil
	}))
}

func checkSelection(o options, target, settings string) (err error) {
	if m := laneSetting.FindStringSubmatch(settings); m != nil {
		o.lane = m[1]
	}
	if m := onlySetting.FindStringSubmatch(settings); m != nil && m[2] != "NAME" {
		o.only = m[1] + m[2]
	}

	switch target {
	case "verify":
		_, err = gateTasks(o, lanes)
	case "search":
		_, err = searchTasks(o, lanes)
	case "test-suites":
		_, err = suiteTasks(o, shortSuites)
	}
	return err
}
